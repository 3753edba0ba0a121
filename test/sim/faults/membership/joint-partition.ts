/**
 * The `joint_partition` fault: partitions a group just as its leader enters a joint configuration (Raft dissertation,
 * section 4.3). One side is a majority of the old voters, which has not seen the change and can elect a leader. The
 * other is a majority of only the new voters, which must neither elect a leader nor confirm a read.
 *
 * Half the time, the leader is paused until the other side acknowledges a write, and is read from as it resumes.
 */

import type { ConfState } from '../../../../src/raft/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { SimNetwork } from '../../../support/network.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';
import type { ReplicaView } from '../../invariants/invariant.ts';

export interface JointPartitionOptions {
  readonly scheduler: SimScheduler;
  readonly network: Pick<SimNetwork, 'heal' | 'split'>;
  readonly nodes: readonly Pick<SimNode, 'id'>[];
  readonly random: SeededRandom;
  readonly trace: Trace;
  /** Pauses the node's process and returns a function that resumes it. */
  readonly pause: (node: string) => () => void;
  /** Reads the keys through this node only. */
  readonly readAt: (node: string, shard: number, keys: readonly string[]) => void;
  /** Writes keys of the shard through this node only. Resolves with the keys when done. */
  readonly writeAt: (node: string, shard: number) => Promise<readonly string[]>;
}

interface Partition {
  readonly view: ReplicaView;
  readonly term: number;
  /** Resumes the leader; null if it is not paused. */
  readonly resume: (() => void) | null;
}

const PROBABILITY = 0.7;
/** Long enough for two election timeouts and a commit. */
const PARTITION_MS = 6_000;
/** Long enough to reach the new voters, but too short for the leader to step down. */
const READ_MS = 400;

export class JointPartition {
  readonly #options: JointPartitionOptions;
  #partition: Partition | null = null;

  constructor(options: JointPartitionOptions) {
    this.#options = options;
  }

  reconfigured(view: ReplicaView): void {
    const { network, nodes, pause, random, scheduler, trace } = this.#options;
    const side = sideOf(view.node, view.replica.conf);
    if (this.#partition !== null || side === null || !random.chance(PROBABILITY)) return;
    const others = nodes.flatMap(({ id }) => (side.includes(id) ? [] : [id]));
    const pauses = random.chance(0.5) && view.group !== 0;
    trace.add(
      'nemesis',
      `joint_partition: group ${view.group}, ${side} from ${others}${pauses ? `, pausing ${view.node}` : ''}`,
    );
    network.heal();
    network.split(side, others);
    const partition = { view, term: view.replica.term, resume: pauses ? pause(view.node) : null };
    this.#partition = partition;
    scheduler.after(PARTITION_MS, () => {
      if (this.#partition === partition) this.end();
    });
  }

  committed({ node: successor, group, replica }: ReplicaView): void {
    const partition = this.#partition;
    if (
      partition === null ||
      partition.resume === null ||
      group !== partition.view.group ||
      replica.term <= partition.term
    )
      return;
    const { readAt, writeAt, scheduler, trace } = this.#options;
    const { node } = partition.view;
    // Only the first commit triggers the read.
    this.#partition = { ...partition, resume: null };
    const reading = this.#partition;
    // Write at the successor, because other nodes may still forward to the paused leader.
    void writeAt(successor, group).then((keys) => {
      partition.resume?.();
      if (this.#partition !== reading) return;
      trace.add('nemesis', `joint_partition: resuming ${node} and reading ${keys}`);
      readAt(node, group, keys);
      scheduler.after(READ_MS, () => {
        if (this.#partition === reading) this.end();
      });
    });
  }

  end(): void {
    if (this.#partition === null) return;
    this.#partition.resume?.();
    this.#partition = null;
    this.#options.network.heal();
  }
}

/**
 * Returns a minimal majority of the new voters, preferring the leader and added members. Returns null if it would also
 * be a majority of the old voters.
 */
function sideOf(leader: string, { voters, outgoing }: ConfState): readonly string[] | null {
  if (outgoing.length === 0) return null;
  const isOld = (id: number): boolean => outgoing.some((member) => member.id === id);
  const rank = ({ id, node }: ConfState['voters'][number]): number => (node === leader ? 0 : isOld(id) ? 2 : 1);
  const ranked = [...voters].sort((a, b) => rank(a) - rank(b));
  const side = ranked.slice(0, Math.floor(voters.length / 2) + 1);
  const old = side.filter(({ id }) => isOld(id)).length;
  return 2 * old > outgoing.length ? null : side.map(({ node }) => node);
}
