/** Starts automatic node replacements, and ends replacements by admitting a new incarnation or the returning one. */

import type { NodeId } from '../../raft/index.ts';
import type { LeaderScope } from '../leader-scope.ts';
import { hasAnyReplica, isNewIncarnation, isReplacing, type NodeEntry, type ShardMap } from '../model/shard-map.ts';
import type { MemberDriverOptions } from './member-context.ts';
import { checkReplaceable } from './surviving-majority.ts';

/** Longer than a node that has just stopped can still appear healthy. */
const RETURNED_AFTER_MS = 6_000;

export class NodeReplacer {
  readonly #scope: LeaderScope;
  readonly #options: MemberDriverOptions;
  /** For nodes that are being replaced but respond. Monotonic. */
  readonly #healthySinceMs = new Map<NodeId, number>();
  /** The last reason logged per node. */
  readonly #blockers = new Map<NodeId, string>();
  /**
   * The nodes whose replacement, if one has begun, was requested by an operator. The map does not record that, so this
   * is known only of the nodes that this leader has seen without a replacement, and has not begun to replace since.
   */
  readonly #notAutomatic = new Set<NodeId>();

  constructor(scope: LeaderScope, options: MemberDriverOptions) {
    this.#scope = scope;
    this.#options = options;
  }

  async advance(map: ShardMap): Promise<void> {
    const { autoReplace = false } = this.#scope.controller.state().settings();
    for (const node of map.nodes) {
      if (isReplacing(map, node.id)) await this.#finish(map, node, !autoReplace || this.#notAutomatic.has(node.id));
      else if (autoReplace && this.#isSuperseded(map, node)) await this.#start(map, node);
      else this.#notAutomatic.add(node.id);
    }
  }

  /** @param isRequested true if an operator wants the node replaced, which lets a duplicate succeed it as a last choice */
  #successorOf(map: ShardMap, node: NodeId, isRequested = false): string | undefined {
    const { claimants, duplicates } = this.#options;
    const candidates = [...claimants(node), ...(isRequested ? duplicates(node) : [])];
    return candidates.find((candidate) => isNewIncarnation(map, candidate));
  }

  #isSuperseded(map: ShardMap, { id, incarnation }: NodeEntry): boolean {
    const { downForMs, claimants } = this.#options;
    // A node that was just readmitted counts as down until its first heartbeat, but its claim shows that it runs.
    const isDown = (downForMs(id) ?? 0) > 0 && !claimants(id).includes(incarnation);
    return isDown && !map.draining.includes(id) && this.#successorOf(map, id) !== undefined;
  }

  async #start(map: ShardMap, { id, incarnation }: NodeEntry): Promise<void> {
    const { shards, event } = this.#scope;
    const reason = await checkReplaceable({ map, shards, healthy: this.#options.healthy }, id);
    if (reason !== null) {
      if (this.#blockers.get(id) !== reason) event('warn', `cannot replace ${id}: ${reason}`, { peer: id });
      this.#blockers.set(id, reason);
      return;
    }
    this.#blockers.delete(id);
    this.#notAutomatic.delete(id);
    const result = await this.#scope.propose({ kind: 'replace_node', node: id, incarnation, automatic: true });
    if (result.kind === 'registered') event('warn', `replacing ${id}, which has lost its data`, { peer: id });
  }

  async #finish(map: ShardMap, node: NodeEntry, isRequested: boolean): Promise<void> {
    const { id, incarnation } = node;
    if (this.#options.healthy(id)) {
      const nowMs = this.#scope.clock.monotonicMs();
      const sinceMs = this.#healthySinceMs.get(id) ?? nowMs;
      this.#healthySinceMs.set(id, sinceMs);
      if (nowMs - sinceMs >= RETURNED_AFTER_MS) await this.#readmit(node, incarnation);
      return;
    }
    this.#healthySinceMs.delete(id);
    const successor = this.#successorOf(map, id, isRequested);
    if (successor !== undefined && !hasAnyReplica(map, id)) await this.#readmit(node, successor);
  }

  async #readmit({ id, incarnation: from }: NodeEntry, to: string): Promise<void> {
    this.#healthySinceMs.delete(id);
    const result = await this.#scope.propose({ kind: 'readmit_node', node: id, from, to });
    const text = to === from ? 'has returned with its data; replacement cancelled' : 'readmitted as a new incarnation';
    if (result.kind === 'ok') this.#scope.event('info', `${id} ${text}`, { peer: id, incarnation: to });
  }
}
