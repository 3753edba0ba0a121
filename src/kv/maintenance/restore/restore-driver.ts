/**
 * Runs the phases of a restore that need no client, on the controller leader: closing, opening and aborting. Every step
 * is idempotent, so a new leader repeats the current phase.
 */
import * as z from 'zod';
import type { NodeId } from '../../../raft/index.ts';
import {
  type DriverOptions,
  IGNORE_STALLS,
  LeaderScope,
  type Restore,
  type ShardMap,
  type SlotRanges,
  type SlotResponse,
} from '../../../shardctrl/index.ts';
import { MAX_STALENESS_MS } from '../../api/limits/cluster-limits.ts';
import type { Components } from '../../cluster/components.ts';
import { kvMachineOf } from '../../cluster/replica/state-access.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.ts';
import { encodeCommand, type KvCommand, levelOf } from '../../storage/store/index.ts';

const POLL_MS = 100;
const PROBE_TIMEOUT_MS = 1_000;
/** After this time, a lagging replica serves no reads. The margin covers a deposed leader and clock drift. */
const STALE_READS_END_MS = 1.5 * MAX_STALENESS_MS;

/** Returns true if all of the node's replicas have applied `restore_close`. `slots` has one slot of each shard. */
const hasClosedMethod = defineMethod(
  Method.Restore,
  z.object({ id: z.int(), slots: z.array(z.tuple([z.int().min(1), z.int()])) }),
  z.boolean(),
);

type NodeParts = Components<'host' | 'rpc' | 'shardClient'>;

/** Serves the driver's requests on this node. Returns a function that starts the driver and returns its `stop`. */
export function serveRestores(node: NodeParts): (options: DriverOptions) => () => void {
  const { rpc, host } = node;
  rpc.serve(hasClosedMethod, ({ id, slots }) =>
    slots.every(([shard, slot]) => {
      const replica = host.get(shard);
      return replica === undefined || kvMachineOf(replica).highestMoveOf(slot) >= id;
    }),
  );
  return (options) => {
    const scope = new LeaderScope(options);
    scope.runOnChange('restore', () => {
      const map = scope.controller.state().map();
      return map?.restore === undefined ? null : new PhaseRun(scope, node, map, map.restore).start();
    });
    return () => scope.end();
  };
}

/** Ends early if the restore leaves the phase. Slot ownership is fixed, because no plan can start. */
class PhaseRun {
  readonly #scope: LeaderScope;
  readonly #node: NodeParts;
  readonly #map: ShardMap;
  readonly #restore: Restore;

  constructor(scope: LeaderScope, node: NodeParts, map: ShardMap, restore: Restore) {
    this.#scope = scope;
    this.#node = node;
    this.#map = map;
    this.#restore = restore;
  }

  get #owners(): ShardMap['shards'] {
    return this.#map.shards.filter(({ slots }) => slots.length > 0);
  }

  /** Returns null if the phase has no work for the driver. */
  start(): Promise<void> | null {
    const { id: move, phase, revision, clockMs, loaded: discard } = this.#restore;
    switch (phase) {
      case 'closing':
        return this.#close();
      case 'opening':
        return this.#finish('done', (slots) => ({ kind: 'restore_open', move, slots, revision, clockMs }));
      case 'aborting':
        return this.#finish('aborted', (slots) => ({ kind: 'restore_cancel', move, slots, discard }));
      default:
        return null;
    }
  }

  async #close(): Promise<void> {
    const responses = await this.#sendToAll((slots) => ({ kind: 'restore_close', move: this.#restore.id, slots }));
    const revisions = responses.flatMap((response) => (response?.kind === 'frozen' ? [response.receipt.revision] : []));
    if (revisions.length < responses.length) {
      const hasKeys = responses.some((response) => response?.kind === 'mismatch');
      return this.#advance('aborting', { reason: hasKeys ? 'the cluster is not empty' : 'a shard did not close' });
    }
    await Promise.all(this.#map.nodes.map(({ id }) => this.#awaitClosed(id)));
    await this.#advance('loading', { minRevision: Math.max(...revisions) + 1 });
  }

  /** Otherwise a stale or session read could find one shard restored, and another still empty on a lagging replica. */
  async #awaitClosed(node: NodeId): Promise<void> {
    const slots = this.#owners.map(({ id, slots }): [number, number] => [id, slots[0]![0]]);
    const request = { id: this.#restore.id, slots };
    const deadline = new Deadline(this.#scope.clock, STALE_READS_END_MS);
    while (!deadline.isExpired() && this.#isCurrent()) {
      const result = await this.#node.rpc.request(node, hasClosedMethod, request, PROBE_TIMEOUT_MS);
      if (result.kind === 'reply' && result.value) return;
      await this.#scope.sleep(POLL_MS);
    }
  }

  async #finish(phase: Restore['phase'], commandFor: (slots: SlotRanges) => KvCommand): Promise<void> {
    await this.#sendToAll(commandFor);
    await this.#advance(phase);
  }

  #sendToAll(commandFor: (slots: SlotRanges) => KvCommand): Promise<(SlotResponse | null)[]> {
    return Promise.all(this.#owners.map(({ id, slots }) => this.#send(id, encodeCommand(commandFor(slots), 0))));
  }

  /** Repeats the command while the shard is busy. Returns null if the phase has ended. */
  async #send(shard: number, command: Buffer): Promise<SlotResponse | null> {
    const call = (timeoutMs: number) => this.#node.shardClient.page(shard, [command], timeoutMs);
    const limit = { deadlineMs: null, cancelled: () => !this.#isCurrent() };
    // The shards of a new cluster may not have logged its feature level yet.
    const ready = (timeoutMs: number) => this.#scope.shards.ready(shard, timeoutMs, levelOf(command));
    await this.#scope.retry(IGNORE_STALLS, ready, limit);
    for (;;) {
      const response = await this.#scope.retry(IGNORE_STALLS, call, limit);
      if (response?.kind !== 'busy') return response;
      await this.#scope.sleep(POLL_MS);
    }
  }

  #isCurrent(): boolean {
    const current = this.#scope.controller.state().map()?.restore;
    return current?.id === this.#restore.id && current.phase === this.#restore.phase;
  }

  async #advance(phase: Restore['phase'], fields: { minRevision?: number; reason?: string } = {}): Promise<void> {
    if (!this.#isCurrent()) return;
    const { id, backup } = this.#restore;
    const result = await this.#scope.propose({ kind: 'advance_restore', id, phase, ...fields });
    if (result.kind === 'restore') this.#scope.event('info', `restore ${result.restore.phase}`, { backup });
  }
}
