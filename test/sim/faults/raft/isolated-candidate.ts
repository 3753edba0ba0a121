/**
 * The `isolated_candidate` fault: pauses a leader until a follower wins the pre-vote, then isolates that candidate and
 * resumes the leader. After healing, the candidate ignores the older term and its peers deny it votes. It can only
 * rejoin if the leader learns of the higher term (Raft dissertation, section 9.6).
 */
import type { SimScheduler } from '../../../support/clock.js';
import type { SimNetwork } from '../../../support/network.js';
import type { SimRandom } from '../../../support/random.js';
import type { SimNode } from '../../cluster/sim-node.js';
import type { Trace } from '../../common/trace.js';
import type { ReplicaView } from '../../invariants/invariant.js';

export interface StillbornOptions {
  readonly scheduler: SimScheduler;
  readonly network: Pick<SimNetwork, 'heal' | 'isolate'>;
  readonly nodes: readonly Pick<SimNode, 'id' | 'clock'>[];
  readonly random: SimRandom;
  readonly trace: Trace;
  readonly leaders: () => readonly ReplicaView[];
}

/** An election starts within two election timeouts of 1 s. */
const SILENCE_MS = 4_000;
const CUT_OFF_MS = [500, 4_000] as const;

export class Stillborn {
  readonly #options: StillbornOptions;
  #silent: ReplicaView | null = null;
  #cut = 0;

  constructor(options: StillbornOptions) {
    this.#options = options;
  }

  begin(): void {
    const { leaders, random, scheduler, trace } = this.#options;
    const views = leaders();
    if (this.#silent !== null || views.length === 0) return;
    const silent = random.pick(views);
    trace.add('nemesis', `isolated_candidate: pausing ${silent.node}, leader of group ${silent.group}`);
    this.#clockOf(silent)?.pause();
    this.#silent = silent;
    scheduler.after(SILENCE_MS, () => {
      if (this.#silent === silent) this.end();
    });
  }

  campaigns(view: ReplicaView): void {
    const { network, nodes, random, scheduler, trace } = this.#options;
    const silent = this.#silent;
    if (silent === null || view.group !== silent.group || view.node === silent.node) return;
    trace.add('nemesis', `isolated_candidate: isolating ${view.node}`);
    network.heal();
    network.isolate(view.node, nodes);
    this.end();
    const cut = ++this.#cut;
    scheduler.after(random.between(...CUT_OFF_MS), () => {
      if (cut === this.#cut) network.heal();
    });
  }

  end(): void {
    const silent = this.#silent;
    this.#silent = null;
    if (silent !== null) this.#clockOf(silent)?.resume();
  }

  #clockOf({ node }: ReplicaView): SimNode['clock'] {
    return this.#options.nodes.find(({ id }) => id === node)?.clock ?? null;
  }
}
