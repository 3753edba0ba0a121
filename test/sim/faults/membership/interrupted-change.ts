/**
 * Deposes leaders during a membership change. Joint consensus takes two entries one round trip apart (Raft
 * dissertation, section 4.3), and a random fault almost never leaves the next leader with a half-finished change.
 *
 * Alternatively, starts a leadership transfer in that window and drops the TimeoutNow. When the transfer times out, the
 * leader must resume the change on its own, even if the group receives no writes.
 */

import { MessageType } from '../../../../src/raft/core/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { SimNetwork } from '../../../support/network.ts';
import { dropMessages } from '../../../support/transport/raft-frames.ts';
import type { ReplicaView } from '../../invariants/invariant.ts';

export interface InterruptedChangeOptions {
  readonly scheduler: SimScheduler;
  readonly network: Pick<SimNetwork, 'filterRaft'>;
  readonly random: SeededRandom;
  readonly transferLeader: (view: ReplicaView, to?: string) => void;
  /** Crashes the leader's node and restarts it quickly. */
  readonly quickRestart: (view: ReplicaView) => void;
}

/** Immediately, within the round trip, or while a learner catches up. */
const DELAYS_MS = [0, 5, 50, 300] as const;
/** Mean time between faults, so that the change can still finish. */
const INTERVAL_MS = 1_500;
const FAILED_TRANSFER_PROBABILITY = 0.5;
/** Longer than the transfer timeout, even on a slow clock. */
const LOST_MS = 1_500;

export class InterruptedChange {
  readonly #options: InterruptedChangeOptions;
  /** Enabled in only some runs, so that most changes finish and others can start. */
  readonly #deposesLeaders: boolean;
  readonly #transfers: SeededRandom;
  #nextMs = 0;

  constructor(options: InterruptedChangeOptions) {
    this.#options = options;
    this.#deposesLeaders = options.random.chance(0.5);
    this.#transfers = options.random.fork('in vain');
  }

  /** Called when a leader switches configuration. If it is joint, the entry that leaves it is in flight. */
  reconfigured(view: ReplicaView): void {
    const { scheduler, network, transferLeader } = this.#options;
    const { voters, outgoing } = view.replica.conf;
    const transferees = voters.filter(({ node }) => node !== view.node);
    if (outgoing.length === 0 || transferees.length === 0 || !this.#transfers.chance(FAILED_TRANSFER_PROBABILITY))
      return;
    const transferee = this.#transfers.pick(transferees).node;
    network.filterRaft((frame) => dropMessages(frame, view.group, ({ type }) => type === MessageType.TimeoutNow));
    scheduler.after(0, () => transferLeader(view, transferee));
    scheduler.after(LOST_MS, () => network.filterRaft(null));
  }

  committed(view: ReplicaView): void {
    const { scheduler, random, transferLeader, quickRestart } = this.#options;
    const { learners, outgoing } = view.replica.conf;
    if (!this.#deposesLeaders || learners.length + outgoing.length === 0 || scheduler.nowMs < this.#nextMs) return;
    this.#nextMs = scheduler.nowMs + random.between(0, 2) * INTERVAL_MS;
    const inject = random.chance(0.6) ? transferLeader : quickRestart;
    scheduler.after(random.between(0, random.pick(DELAYS_MS)), () => {
      if (view.replica.role === 'leader') inject(view);
    });
  }
}
