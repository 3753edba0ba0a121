/**
 * The `isolated_candidate` fault: pauses a leader until a follower wins the pre-vote, then isolates that candidate and
 * resumes the leader. After healing, the candidate ignores the older term and its peers deny it votes. It can only
 * rejoin if the leader learns of the higher term (Raft dissertation, section 9.6).
 */

import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { SimNetwork } from '../../../support/network.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';
import type { ReplicaView } from '../../invariants/invariant.ts';

export interface IsolatedCandidateOptions {
  readonly scheduler: SimScheduler;
  readonly network: Pick<SimNetwork, 'heal' | 'isolate'>;
  readonly nodes: readonly Pick<SimNode, 'id' | 'clock'>[];
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly leaders: () => readonly ReplicaView[];
}

/** An election starts within two election timeouts of 1 s. */
const MAX_PAUSE_MS = 4_000;
const ISOLATION_MS = [500, 4_000] as const;

export class IsolatedCandidate {
  readonly #options: IsolatedCandidateOptions;
  #pausedLeader: ReplicaView | null = null;
  #generation = 0;

  constructor(options: IsolatedCandidateOptions) {
    this.#options = options;
  }

  begin(): void {
    const { leaders, random, scheduler, trace } = this.#options;
    const views = leaders();
    if (this.#pausedLeader !== null || views.length === 0) return;
    const pausedLeader = random.pick(views);
    trace.add('nemesis', `isolated_candidate: pausing ${pausedLeader.node}, leader of group ${pausedLeader.group}`);
    this.#clockOf(pausedLeader)?.pause();
    this.#pausedLeader = pausedLeader;
    scheduler.after(MAX_PAUSE_MS, () => {
      if (this.#pausedLeader === pausedLeader) this.end();
    });
  }

  campaigns(view: ReplicaView): void {
    const { network, nodes, random, scheduler, trace } = this.#options;
    const pausedLeader = this.#pausedLeader;
    if (pausedLeader === null || view.group !== pausedLeader.group || view.node === pausedLeader.node) return;
    trace.add('nemesis', `isolated_candidate: isolating ${view.node}`);
    network.heal();
    network.isolate(view.node, nodes);
    this.end();
    const generation = ++this.#generation;
    scheduler.after(random.between(...ISOLATION_MS), () => {
      if (generation === this.#generation) network.heal();
    });
  }

  end(): void {
    const pausedLeader = this.#pausedLeader;
    this.#pausedLeader = null;
    if (pausedLeader !== null) this.#clockOf(pausedLeader)?.resume();
  }

  #clockOf({ node }: ReplicaView): SimNode['clock'] {
    return this.#options.nodes.find(({ id }) => id === node)?.clock ?? null;
  }
}
