/**
 * Takes the office from leaders while members of their group change. A change is a learner that catches up, then two entries
 * a round trip apart (joint consensus, section 4.3 of Ongaro's dissertation): what the next leader has to finish is in its log only
 * if the office passes within that round trip, which chance alone meets once in thousands of changes.
 *
 * Or the leader is asked to hand over within that round trip, and the order to take over gets lost: as long as it waits for its heir
 * it takes no further step, and once it has given up it must go on by itself. In a group that is seldom written to, as the
 * controller's is, nothing else brings that about.
 */
import { MessageType } from '../../../../src/raft/core/index.js';
import type { SimScheduler } from '../../../support/clock.js';
import type { SimNetwork } from '../../../support/network.js';
import { without } from '../../../support/raft-frames.js';
import type { SimRandom } from '../../../support/random.js';
import type { ReplicaView } from '../../invariants/invariant.js';

export interface ChangeAmbushOptions {
  readonly scheduler: SimScheduler;
  readonly network: Pick<SimNetwork, 'filterRaft'>;
  readonly random: SimRandom;
  readonly handOver: (view: ReplicaView, to?: string) => void;
  /** Crashes the leader's node and starts it again soon. */
  readonly bounce: (view: ReplicaView) => void;
}

/** Now, in the step's own round trip, or while a learner catches up. */
const DELAYS_MS = [0, 5, 50, 300] as const;
/** A group that is never led for long never gets its change done. */
const PACE_MS = 1_500;
const IN_VAIN = 0.5;
/** Longer than a leader waits for its heir, by a clock that may be slow. */
const LOST_MS = 1_500;

export class ChangeAmbush {
  readonly #options: ChangeAmbushOptions;
  /** Not in all runs: most changes are to end, so that others can begin. */
  readonly #lurks: boolean;
  readonly #vain: SimRandom;
  #nextMs = 0;

  constructor(options: ChangeAmbushOptions) {
    this.#options = options;
    this.#lurks = options.random.chance(0.5);
    this.#vain = options.random.fork('in vain');
  }

  /** A leader has gone over to another configuration; if to a joint one, the entry that leaves it is on its way. */
  reconfigured(view: ReplicaView): void {
    const { scheduler, network, handOver } = this.#options;
    const { voters, outgoing } = view.replica.conf;
    const heirs = voters.filter(({ node }) => node !== view.node);
    if (outgoing.length === 0 || heirs.length === 0 || !this.#vain.chance(IN_VAIN)) return;
    const heir = this.#vain.pick(heirs).node;
    network.filterRaft((frame) => without(frame, view.group, ({ type }) => type === MessageType.TimeoutNow));
    scheduler.after(0, () => handOver(view, heir));
    scheduler.after(LOST_MS, () => network.filterRaft(null));
  }

  /** A leader has committed something. */
  committed(view: ReplicaView): void {
    const { scheduler, random, handOver, bounce } = this.#options;
    const { learners, outgoing } = view.replica.conf;
    if (!this.#lurks || learners.length + outgoing.length === 0 || scheduler.nowMs < this.#nextMs) return;
    this.#nextMs = scheduler.nowMs + random.between(0, 2) * PACE_MS;
    const strike = random.chance(0.6) ? handOver : bounce;
    scheduler.after(random.between(0, random.pick(DELAYS_MS)), () => {
      if (view.replica.role === 'leader') strike(view);
    });
  }
}
