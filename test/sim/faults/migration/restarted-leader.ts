/**
 * The `restarted_leader` fault: during a move, transfers the source's leadership to a member that has just restarted.
 * It must recover the move's state from disk, and must not resume the copy from its predecessor's change cursor.
 */
import type { KvCommand, KvResult } from '../../../../src/kv/store/index.js';
import type { SimScheduler } from '../../../support/clock.js';
import type { SimRandom } from '../../../support/random.js';
import type { Trace } from '../../common/trace.js';
import { leaderOf, type ReplicaView } from '../../invariants/invariant.js';

export interface HeirsOptions {
  readonly scheduler: SimScheduler;
  readonly random: SimRandom;
  readonly trace: Trace;
  readonly leaders: () => readonly ReplicaView[];
  /** Crashes a node and restarts it quickly. */
  readonly bounce: (node: string) => void;
  readonly handOver: (view: ReplicaView, to: string) => void;
}

const LIKELIHOOD = 0.4;
/** Time for the node to restart and roughly catch up. */
const READY_MS = [600, 2_500] as const;
const PAUSE_MS = 3_000;

export class Heirs {
  readonly #options: HeirsOptions;
  #nextMs = 0;

  constructor(options: HeirsOptions) {
    this.#options = options;
  }

  applied(command: KvCommand, answer: KvResult, group: number): void {
    const { leaders, random, scheduler } = this.#options;
    const moves = command.kind === 'freeze' ? answer.kind === 'frozen' : command.kind === 'thaw';
    if (!moves || scheduler.nowMs < this.#nextMs || !random.chance(LIKELIHOOD)) return;
    const leader = leaderOf(leaders(), group);
    const others = leader?.replica.members.filter(({ node }) => node !== leader.node) ?? [];
    if (leader === undefined || others.length === 0) return;
    this.#nextMs = scheduler.nowMs + PAUSE_MS;
    this.#prepare(group, random.pick(others).node);
  }

  #prepare(group: number, heir: string): void {
    const { bounce, handOver, leaders, random, scheduler, trace } = this.#options;
    trace.add('nemesis', `restarted_leader: restarting ${heir} to lead s${group}`);
    bounce(heir);
    scheduler.after(random.between(...READY_MS), () => {
      const leader = leaderOf(leaders(), group);
      if (leader !== undefined && leader.node !== heir) handOver(leader, heir);
    });
  }
}
