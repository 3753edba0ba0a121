/**
 * The `restarted_leader` fault: during a move, transfers the source's leadership to a member that has just restarted.
 * It must recover the move's state from disk, and must not resume the copy from its predecessor's change cursor.
 */

import type { KvCommand, KvResult } from '../../../../src/kv/storage/store/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { Trace } from '../../common/trace.ts';
import { leaderOf, type ReplicaView } from '../../invariants/invariant.ts';

export interface RestartedLeaderOptions {
  readonly scheduler: SimScheduler;
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly leaders: () => readonly ReplicaView[];
  /** Crashes a node and restarts it quickly. */
  readonly quickRestart: (node: string) => void;
  readonly transferLeader: (view: ReplicaView, to: string) => void;
}

const PROBABILITY = 0.4;
/** Time for the node to restart and roughly catch up. */
const READY_MS = [600, 2_500] as const;
const INTERVAL_MS = 3_000;

export class RestartedLeader {
  readonly #options: RestartedLeaderOptions;
  #nextMs = 0;

  constructor(options: RestartedLeaderOptions) {
    this.#options = options;
  }

  applied(command: KvCommand, result: KvResult, group: number): void {
    const { leaders, random, scheduler } = this.#options;
    const moves = command.kind === 'freeze' ? result.kind === 'frozen' : command.kind === 'thaw';
    if (!moves || scheduler.nowMs < this.#nextMs || !random.chance(PROBABILITY)) return;
    const leader = leaderOf(leaders(), group);
    const others = leader?.replica.members.filter(({ node }) => node !== leader.node) ?? [];
    if (leader === undefined || others.length === 0) return;
    this.#nextMs = scheduler.nowMs + INTERVAL_MS;
    this.#prepare(group, random.pick(others).node);
  }

  #prepare(group: number, transferee: string): void {
    const { quickRestart, transferLeader, leaders, random, scheduler, trace } = this.#options;
    trace.add('nemesis', `restarted_leader: restarting ${transferee} to lead s${group}`);
    quickRestart(transferee);
    scheduler.after(random.between(...READY_MS), () => {
      const leader = leaderOf(leaders(), group);
      if (leader !== undefined && leader.node !== transferee) transferLeader(leader, transferee);
    });
  }
}
