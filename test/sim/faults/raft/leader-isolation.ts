/**
 * The `leader_isolation` fault: isolates successive leaders right after their election, while voters restart. This
 * produces the schedules that expose a non-durable vote (two leaders in one term) and figure 8 of the Raft paper.
 */
import type { SimScheduler } from '../../../support/clock.js';
import type { SimNetwork } from '../../../support/network.js';
import type { SimRandom } from '../../../support/random.js';
import type { SimNode } from '../../cluster/sim-node.js';
import type { Trace } from '../../common/trace.js';
import type { ReplicaView } from '../../invariants/invariant.js';

export interface CoupOptions {
  readonly scheduler: SimScheduler;
  readonly network: SimNetwork;
  readonly nodes: readonly SimNode[];
  readonly random: SimRandom;
  readonly trace: Trace;
  readonly leaders: () => readonly ReplicaView[];
  /** Writes some of the shard's keys through this node only. */
  readonly renewAt: (node: string, shard: number) => void;
  /** Crashes a node and restarts it quickly. */
  readonly bounce: (node: SimNode) => void;
}

/** When to isolate a new leader: before its first message, at its first commit, or after a short or long delay. */
type Moment = 'now' | 'commit' | 'soon' | 'later';
const MOMENTS: readonly Moment[] = ['now', 'now', 'commit', 'commit', 'soon', 'later'];

/**
 * Figure 8: the first leader is isolated with unreplicated entries, the second before its first message, and the third
 * (possibly the first again) at its first commit. The second then holds the entry with the newer term.
 */
const FIGURE_8: readonly Moment[] = ['now', 'commit'];

export class Coup {
  readonly #options: CoupOptions;
  #group = -1;
  #cut = '';
  /** A new leader to isolate at its first commit. */
  #awaited: ReplicaView | null = null;
  /** Number of leaders still to isolate. */
  #left = 0;
  /** Timing of the next isolations. Once empty, timing is random. */
  #script: Moment[] = [];
  /** Generation counters that invalidate the scheduled isolation and the scheduled end. */
  #blow = 0;
  #end = 0;

  constructor(options: CoupOptions) {
    this.#options = options;
  }

  /** Isolates a group's current leader and waits for its successor. */
  begin(): void {
    const { leaders, random } = this.#options;
    const shards = leaders().filter((view) => view.group !== 0);
    const views = shards.length > 0 && random.chance(0.8) ? shards : leaders();
    if (this.#left > 0 || views.length === 0) return;
    const view = random.pick(views);
    this.#group = view.group;
    this.#script = random.chance(0.6) ? [...FIGURE_8] : [];
    this.#left = this.#script.length + random.int(1, 4);
    this.#isolate(view.node);
    // The leader still accepts writes, since it has not noticed the partition.
    if (this.#script.length > 0 && view.group !== 0) this.#options.renewAt(view.node, view.group);
  }

  end(): void {
    this.#left = 0;
    this.#awaited = null;
    this.#blow++;
    this.#end++;
  }

  elected(view: ReplicaView): void {
    if (this.#left === 0 || view.group !== this.#group || view.node === this.#cut) return;
    const { scheduler, network, random } = this.#options;
    this.#left--;
    this.#awaited = null;
    const when = this.#script.shift() ?? random.pick(MOMENTS);
    const blow = ++this.#blow;
    const strike = (): void => {
      if (blow === this.#blow) this.#strike(view.node, when === 'commit' ? 0 : 0.4);
    };
    if (when === 'now') strike();
    else if (when === 'commit') this.#awaited = view;
    else scheduler.after(random.between(0, when === 'soon' ? 8 * network.faults.delayMaxMs : 500), strike);
  }

  committed(view: ReplicaView): void {
    if (view === this.#awaited) this.#strike(view.node, 0);
  }

  #strike(leader: string, votersFall: number): void {
    const { nodes, random, bounce } = this.#options;
    const before = this.#cut;
    this.#awaited = null;
    this.#isolate(leader);
    if (!random.chance(votersFall)) return;
    for (const node of nodes) if (node.id !== leader && node.id !== before && random.chance(0.8)) bounce(node);
  }

  #isolate(node: string): void {
    const { network, nodes, random, scheduler, trace } = this.#options;
    trace.add('nemesis', `leader_isolation: isolating ${node}`);
    network.heal();
    this.#cut = node;
    network.isolate(node, nodes);
    this.#blow++;
    const end = ++this.#end;
    scheduler.after(random.between(1_500, 6_000), () => {
      if (end !== this.#end) return;
      this.#blow++;
      this.#left = 0;
      this.#awaited = null;
      trace.add('nemesis', 'leader_isolation: healed');
      network.heal();
    });
  }
}
