/**
 * The `deposed_leader_read` fault: reads from a leader that has been replaced without noticing (ReadIndex, Raft
 * dissertation, section 6.4).
 *
 * The leader is isolated with a heartbeat round in flight. Once its successor acknowledges a write, the key is read at
 * the old leader and the partition heals, so the first messages it receives may be responses to that old round.
 *
 * Half the time the election is forced by a leadership transfer, long before the old leader would step down. Half the
 * time a non-member is isolated with it and forwards the read.
 */

import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { SimNetwork } from '../../../support/network.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';
import type { ReplicaView } from '../../invariants/invariant.ts';

export interface DeposedLeaderReadOptions {
  readonly scheduler: SimScheduler;
  readonly network: Pick<SimNetwork, 'heal' | 'split'>;
  readonly nodes: readonly Pick<SimNode, 'id' | 'node'>[];
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly leaders: () => readonly ReplicaView[];
  /** Reads the keys (null: some keys of the shard) through this node only. */
  readonly readAt: (node: string, shard: number, keys: readonly string[] | null) => void;
  /** Writes keys of the shard, avoiding these nodes. Resolves with the keys when the writes succeed or fail. */
  readonly writeElsewhere: (nodes: readonly string[], shard: number) => Promise<readonly string[]>;
  readonly transferLeader: (view: ReplicaView, to: string) => void;
}

/** A leader without a quorum steps down within two election timeouts of 1 s. */
const ISOLATION_MS = 4_000;
const READS = 4;
const READS_WITHIN_MS = 8;
const STAGGER_MS = [0, 1, 5] as const;
/** Reads sent around the time the partition heals. */
const LAST_READS = 3;
/** Time for a forwarded read to reach the leader. */
const FORWARD_MS = 20;

export class DeposedLeaderRead {
  readonly #options: DeposedLeaderReadOptions;
  readonly #transfers: SeededRandom;
  #deposed: ReplicaView | null = null;
  #cut = false;
  /** The non-member isolated with the leader, if any. */
  #companion: string | null = null;

  constructor(options: DeposedLeaderReadOptions) {
    this.#options = options;
    this.#transfers = options.random.fork('hand over');
  }

  begin(): void {
    const { transferLeader, leaders, random, readAt, scheduler } = this.#options;
    const views = leaders().filter((view) => view.group !== 0);
    if (this.#deposed !== null || views.length === 0) return;
    const deposed = random.pick(views);
    this.#deposed = deposed;
    this.#cut = false;
    // Start read rounds whose responses the partition will hold back.
    for (let i = 0; i < READS; i++) {
      scheduler.after(random.between(0, READS_WITHIN_MS), () => readAt(deposed.node, deposed.group, null));
    }
    this.#companion = this.#companionOf(deposed);
    const others = deposed.replica.members.filter(({ node }) => node !== deposed.node);
    const transferee = this.#transfers.chance(0.5) && others.length > 0 ? this.#transfers.pick(others).node : null;
    scheduler.after(random.between(0, READS_WITHIN_MS + 2), () => {
      if (transferee === null) this.#isolate(deposed);
      else transferLeader(deposed, transferee);
    });
    scheduler.after(ISOLATION_MS, () => {
      if (this.#deposed === deposed) this.end();
    });
  }

  #companionOf({ replica }: ReplicaView): string | null {
    const { nodes, random } = this.#options;
    const companions = random.fork(`companion ${this.#options.scheduler.nowMs}`);
    const nonMembers = nodes.filter(({ id }) => !replica.members.some(({ node }) => node === id));
    return nonMembers.length > 0 && companions.chance(0.5) ? companions.pick(nonMembers).id : null;
  }

  /** Called when a replica becomes a candidate, before its messages are delivered. */
  campaigns(view: ReplicaView): void {
    const deposed = this.#deposed;
    if (deposed !== null && view.group === deposed.group && view.node !== deposed.node) this.#isolate(deposed);
  }

  #isolate(deposed: ReplicaView): void {
    const { network, nodes, trace } = this.#options;
    if (this.#deposed !== deposed || this.#cut) return;
    this.#cut = true;
    trace.add('nemesis', `deposed_leader_read: isolating ${deposed.node}, leader of s${deposed.group}`);
    network.heal();
    const side = this.#companion === null ? [deposed.node] : [deposed.node, this.#companion];
    network.split(
      side,
      nodes.flatMap(({ id }) => (side.includes(id) ? [] : [id])),
    );
  }

  committed(view: ReplicaView): void {
    const { random, readAt, writeElsewhere, scheduler, trace } = this.#options;
    const deposed = this.#deposed;
    if (deposed === null || view.group !== deposed.group || view.replica.term <= deposed.replica.term) return;
    this.#deposed = null;
    const companion = this.#companion;
    const entryNode = companion ?? deposed.node;
    void writeElsewhere(companion === null ? [entryNode] : [deposed.node, entryNode], deposed.group).then((keys) => {
      trace.add('nemesis', `deposed_leader_read: reading at ${entryNode} and healing`);
      const staggerMs = random.pick(STAGGER_MS);
      for (let i = 0; i < LAST_READS; i++) {
        const delayMs = i === 0 ? 0 : this.#transfers.between(0, staggerMs);
        scheduler.after(delayMs, () => readAt(entryNode, deposed.group, keys));
      }
      scheduler.after(random.between(0, staggerMs) + (companion === null ? 0 : FORWARD_MS), () => this.end());
    });
  }

  end(): void {
    this.#deposed = null;
    this.#options.network.heal();
  }
}
