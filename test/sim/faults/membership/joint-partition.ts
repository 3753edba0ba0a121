/**
 * The `joint_partition` fault: partitions a group just as its leader enters a joint configuration (Raft dissertation,
 * section 4.3). One side is a majority of the old voters, which has not seen the change and can elect a leader. The
 * other is a majority of only the new voters, which must neither elect a leader nor confirm a read.
 *
 * Half the time, the leader is paused until the other side acknowledges a write, and is read from as it resumes.
 */
import type { ConfState } from '../../../../src/raft/index.js';
import type { SimScheduler } from '../../../support/clock.js';
import type { SimNetwork } from '../../../support/network.js';
import type { SimRandom } from '../../../support/random.js';
import type { SimNode } from '../../cluster/sim-node.js';
import type { Trace } from '../../common/trace.js';
import type { ReplicaView } from '../../invariants/invariant.js';

export interface RiftOptions {
  readonly scheduler: SimScheduler;
  readonly network: Pick<SimNetwork, 'heal' | 'split'>;
  readonly nodes: readonly Pick<SimNode, 'id'>[];
  readonly random: SimRandom;
  readonly trace: Trace;
  /** Pauses the node's process and returns a function that resumes it. */
  readonly pause: (node: string) => () => void;
  /** Reads the keys through this node only. */
  readonly readAt: (node: string, shard: number, keys: readonly string[]) => void;
  /** Writes keys of the shard through this node only. Resolves with the keys when done. */
  readonly renewAt: (node: string, shard: number) => Promise<readonly string[]>;
}

interface Torn {
  readonly view: ReplicaView;
  readonly term: number;
  /** Resumes the leader; null if it is not paused. */
  readonly wake: (() => void) | null;
}

const TORN = 0.7;
/** Long enough for two election timeouts and a commit. */
const TORN_MS = 6_000;
/** Long enough to reach the new voters, but too short for the leader to step down. */
const ASKED_MS = 400;

export class Rift {
  readonly #options: RiftOptions;
  #torn: Torn | null = null;

  constructor(options: RiftOptions) {
    this.#options = options;
  }

  reconfigured(view: ReplicaView): void {
    const { network, nodes, pause, random, scheduler, trace } = this.#options;
    const side = sideOf(view.node, view.replica.conf);
    if (this.#torn !== null || side === null || !random.chance(TORN)) return;
    const others = nodes.flatMap(({ id }) => (side.includes(id) ? [] : [id]));
    const sleeps = random.chance(0.5) && view.group !== 0;
    trace.add(
      'nemesis',
      `joint_partition: group ${view.group}, ${side} from ${others}${sleeps ? `, pausing ${view.node}` : ''}`,
    );
    network.heal();
    network.split(side, others);
    const torn = { view, term: view.replica.term, wake: sleeps ? pause(view.node) : null };
    this.#torn = torn;
    scheduler.after(TORN_MS, () => {
      if (this.#torn === torn) this.end();
    });
  }

  committed({ node: successor, group, replica }: ReplicaView): void {
    const torn = this.#torn;
    if (torn === null || torn.wake === null || group !== torn.view.group || replica.term <= torn.term) return;
    const { readAt, renewAt, scheduler, trace } = this.#options;
    const { node } = torn.view;
    // Only the first commit triggers the read.
    this.#torn = { ...torn, wake: null };
    const asked = this.#torn;
    // Write at the successor, because other nodes may still forward to the paused leader.
    void renewAt(successor, group).then((keys) => {
      torn.wake?.();
      if (this.#torn !== asked) return;
      trace.add('nemesis', `joint_partition: resuming ${node} and reading ${keys}`);
      readAt(node, group, keys);
      scheduler.after(ASKED_MS, () => {
        if (this.#torn === asked) this.end();
      });
    });
  }

  end(): void {
    if (this.#torn === null) return;
    this.#torn.wake?.();
    this.#torn = null;
    this.#options.network.heal();
  }
}

/**
 * Returns a minimal majority of the new voters, preferring the leader and added members. Returns null if it would also
 * be a majority of the old voters.
 */
export function sideOf(leader: string, { voters, outgoing }: ConfState): readonly string[] | null {
  if (outgoing.length === 0) return null;
  const isOld = (id: number): boolean => outgoing.some((member) => member.id === id);
  const rank = ({ id, node }: ConfState['voters'][number]): number => (node === leader ? 0 : isOld(id) ? 2 : 1);
  const ranked = [...voters].sort((a, b) => rank(a) - rank(b));
  const side = ranked.slice(0, Math.floor(voters.length / 2) + 1);
  const old = side.filter(({ id }) => isOld(id)).length;
  return 2 * old > outgoing.length ? null : side.map(({ node }) => node);
}
