/**
 * The `leader_isolation` fault: isolates successive leaders right after their election, while voters restart. This
 * produces the schedules that expose a non-durable vote (two leaders in one term) and figure 8 of the Raft paper.
 */

import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { SimNetwork } from '../../../support/network.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';
import type { ReplicaView } from '../../invariants/invariant.ts';

export interface LeaderIsolationOptions {
  readonly scheduler: SimScheduler;
  readonly network: SimNetwork;
  readonly nodes: readonly SimNode[];
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly leaders: () => readonly ReplicaView[];
  /** Writes some of the shard's keys through this node only. */
  readonly writeAt: (node: string, shard: number) => void;
  /** Crashes a node and restarts it quickly. */
  readonly quickRestart: (node: SimNode) => void;
}

/** When to isolate a new leader: before its first message, at its first commit, or after a short or long delay. */
type Moment = 'now' | 'commit' | 'soon' | 'later';
const MOMENTS: readonly Moment[] = ['now', 'now', 'commit', 'commit', 'soon', 'later'];

/**
 * Figure 8: the first leader is isolated with unreplicated entries, the second before its first message, and the third
 * (possibly the first again) at its first commit. The second then holds the entry with the newer term.
 */
const FIGURE_8: readonly Moment[] = ['now', 'commit'];

export class LeaderIsolation {
  readonly #options: LeaderIsolationOptions;
  #group = -1;
  #isolated = '';
  /** A new leader to isolate at its first commit. */
  #awaited: ReplicaView | null = null;
  /** Number of leaders still to isolate. */
  #remaining = 0;
  /** Timing of the next isolations. Once empty, timing is random. */
  #script: Moment[] = [];
  /** Generation counters that invalidate the scheduled isolation and the scheduled end. */
  #generation = 0;
  #endGeneration = 0;

  constructor(options: LeaderIsolationOptions) {
    this.#options = options;
  }

  /** Isolates a group's current leader and waits for its successor. */
  begin(): void {
    const { leaders, random } = this.#options;
    const shards = leaders().filter((view) => view.group !== 0);
    const views = shards.length > 0 && random.chance(0.8) ? shards : leaders();
    if (this.#remaining > 0 || views.length === 0) return;
    const view = random.pick(views);
    this.#group = view.group;
    this.#script = random.chance(0.6) ? [...FIGURE_8] : [];
    this.#remaining = this.#script.length + random.int(1, 4);
    this.#isolate(view.node);
    // The leader still accepts writes, since it has not noticed the partition.
    if (this.#script.length > 0 && view.group !== 0) this.#options.writeAt(view.node, view.group);
  }

  end(): void {
    this.#remaining = 0;
    this.#awaited = null;
    this.#generation++;
    this.#endGeneration++;
  }

  elected(view: ReplicaView): void {
    if (this.#remaining === 0 || view.group !== this.#group || view.node === this.#isolated) return;
    const { scheduler, network, random } = this.#options;
    this.#remaining--;
    this.#awaited = null;
    const when = this.#script.shift() ?? random.pick(MOMENTS);
    const generation = ++this.#generation;
    const inject = (): void => {
      if (generation === this.#generation) this.#inject(view.node, when === 'commit' ? 0 : 0.4);
    };
    if (when === 'now') inject();
    else if (when === 'commit') this.#awaited = view;
    else scheduler.after(random.between(0, when === 'soon' ? 8 * network.faults.delayMaxMs : 500), inject);
  }

  committed(view: ReplicaView): void {
    if (view === this.#awaited) this.#inject(view.node, 0);
  }

  #inject(leader: string, restartProbability: number): void {
    const { nodes, random, quickRestart } = this.#options;
    const before = this.#isolated;
    this.#awaited = null;
    this.#isolate(leader);
    if (!random.chance(restartProbability)) return;
    for (const node of nodes) if (node.id !== leader && node.id !== before && random.chance(0.8)) quickRestart(node);
  }

  #isolate(node: string): void {
    const { network, nodes, random, scheduler, trace } = this.#options;
    trace.add('nemesis', `leader_isolation: isolating ${node}`);
    network.heal();
    this.#isolated = node;
    network.isolate(node, nodes);
    this.#generation++;
    const end = ++this.#endGeneration;
    scheduler.after(random.between(1_500, 6_000), () => {
      if (end !== this.#endGeneration) return;
      this.#generation++;
      this.#remaining = 0;
      this.#awaited = null;
      trace.add('nemesis', 'leader_isolation: healed');
      network.heal();
    });
  }
}
