/**
 * The `late_sync` fault: isolates a leader whose syncs take seconds. The next leader overwrites its pending entries,
 * and the old sync must not count for the new ones when it completes (an ABA race). Sometimes power fails before they
 * are synced.
 */

import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { SimNetwork } from '../../../support/network.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';
import type { ReplicaView } from '../../invariants/invariant.ts';

export interface LateSyncOptions {
  readonly scheduler: SimScheduler;
  readonly network: SimNetwork;
  readonly nodes: readonly SimNode[];
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly leaders: () => readonly ReplicaView[];
  /** Cuts power and restarts the node later. */
  readonly powerCut: (node: SimNode) => void;
}

/** Longer than an election, so that the old sync is still in flight when the new entries arrive. */
const MIN_SYNC_MS = 2_500;
const MAX_SYNC_MS = 6_000;
/** Heal after this long even if no leader is elected. */
const LIMIT_MS = 5_000;
const POWER_CUT_CHANCE = 0.3;

interface Victim {
  readonly node: SimNode;
  readonly group: number;
}

export class LateSync {
  readonly #options: LateSyncOptions;
  #victim: Victim | null = null;
  #finished = false;

  constructor(options: LateSyncOptions) {
    this.#options = options;
  }

  begin(): void {
    const { leaders, network, nodes, random, scheduler, trace } = this.#options;
    const shards = leaders().filter(({ group }) => group !== 0);
    const views = shards.length > 0 && random.chance(0.9) ? shards : leaders();
    if (this.#victim !== null || views.length === 0) return;
    const { node: id, group } = random.pick(views);
    const victim = { node: nodes.find((node) => node.id === id)!, group };
    this.#victim = victim;
    trace.add('nemesis', `late_sync: isolating ${id} and slowing its syncs`);
    victim.node.setSyncLatency(MAX_SYNC_MS, MIN_SYNC_MS);
    network.isolate(id, nodes);
    scheduler.after(LIMIT_MS, () => this.#rejoin(victim));
  }

  /** Heals shortly after a successor is elected. */
  elected(view: ReplicaView): void {
    const victim = this.#victim;
    if (victim === null || view.group !== victim.group || view.node === victim.node.id) return;
    const { random, scheduler } = this.#options;
    scheduler.after(random.between(0, random.pick([20, 500])), () => this.#rejoin(victim));
  }

  #rejoin(victim: Victim): void {
    if (this.#victim !== victim) return;
    this.#victim = null;
    const { network, powerCut, random, scheduler, trace } = this.#options;
    trace.add('nemesis', `late_sync: reconnecting ${victim.node.id}`);
    network.heal();
    if (random.chance(POWER_CUT_CHANCE))
      scheduler.after(random.between(0, MAX_SYNC_MS), () => {
        if (!this.#finished) powerCut(victim.node);
      });
    scheduler.after(MAX_SYNC_MS, () => victim.node.setSyncLatency(null));
  }

  end(): void {
    this.#finished = true;
    this.#victim = null;
  }
}
