/**
 * A leader that was deposed and does not know it yet is read from (section 6.4 of Ongaro's dissertation: ReadIndex). It is cut off
 * with a round of heartbeats under way; when its successor has committed something a key is written there, and, as soon as that
 * is acknowledged, read where the old leader is, which is let in again at the same time: what it hears first may be the
 * answers to its old round. By chance alone all of that hardly ever comes together before it steps down by itself. Half of
 * them hand over, and are cut off as their successor begins to campaign: who has not heard of it is far from stepping down.
 *
 * In half of all cases a node without a replica of the shard, where there is one, is cut off along with it: that one is asked, and passes
 * the question on to the leader that it knows.
 */
import type { SimScheduler } from '../../../support/clock.js';
import type { SimNetwork } from '../../../support/network.js';
import type { SimRandom } from '../../../support/random.js';
import type { SimNode } from '../../cluster/sim-node.js';
import type { Trace } from '../../common/trace.js';
import type { ReplicaView } from '../../invariants/invariant.js';

export interface DoubtOptions {
  readonly scheduler: SimScheduler;
  readonly network: Pick<SimNetwork, 'heal' | 'split'>;
  readonly nodes: readonly Pick<SimNode, 'id' | 'node'>[];
  readonly random: SimRandom;
  readonly trace: Trace;
  readonly leaders: () => readonly ReplicaView[];
  /** Clients who know no other node read keys of this shard there: these, or some. */
  readonly readAt: (node: string, shard: number, keys: readonly string[] | null) => void;
  /** Keys of the shard are written by clients who do not know these nodes. Resolves with them when that is acknowledged, or has failed. */
  readonly renewElsewhere: (nodes: readonly string[], shard: number) => Promise<readonly string[]>;
  readonly handOver: (view: ReplicaView, to: string) => void;
}

/** A leader without a majority steps down after one to two election timeouts of a second. */
const CUT_OFF_MS = 4_000;
const READS = 4;
const READS_WITHIN_MS = 8;
const STAGGER_MS = [0, 1, 5] as const;
/** Around the time at which it is let in again. */
const LAST_READS = 3;
/** Until a question that was passed on has reached the leader. */
const PASSED_ON_MS = 20;

export class Doubt {
  readonly #options: DoubtOptions;
  readonly #handOvers: SimRandom;
  #deposed: ReplicaView | null = null;
  #cut = false;
  /** Cut off with the leader; null: nobody. */
  #companion: string | null = null;

  constructor(options: DoubtOptions) {
    this.#options = options;
    this.#handOvers = options.random.fork('hand over');
  }

  begin(): void {
    const { handOver, leaders, random, readAt, scheduler } = this.#options;
    const views = leaders().filter((view) => view.group !== 0);
    if (this.#deposed !== null || views.length === 0) return;
    const deposed = random.pick(views);
    this.#deposed = deposed;
    this.#cut = false;
    // So that it is cut off amid a round, whose answers it gets when it is let in again.
    for (let i = 0; i < READS; i++) {
      scheduler.after(random.between(0, READS_WITHIN_MS), () => readAt(deposed.node, deposed.group, null));
    }
    this.#companion = this.#companionOf(deposed);
    const others = deposed.replica.members.filter(({ node }) => node !== deposed.node);
    const heir = this.#handOvers.chance(0.5) && others.length > 0 ? this.#handOvers.pick(others).node : null;
    scheduler.after(random.between(0, READS_WITHIN_MS + 2), () => {
      if (heir === null) this.#cutOff(deposed);
      else handOver(deposed, heir);
    });
    scheduler.after(CUT_OFF_MS, () => {
      if (this.#deposed === deposed) this.end();
    });
  }

  #companionOf({ replica }: ReplicaView): string | null {
    const { nodes, random } = this.#options;
    const companions = random.fork(`companion ${this.#options.scheduler.nowMs}`);
    const strangers = nodes.filter(({ id }) => !replica.members.some(({ node }) => node === id));
    return strangers.length > 0 && companions.chance(0.5) ? companions.pick(strangers).id : null;
  }

  /** A replica has become a candidate: nobody has heard of it yet. */
  campaigns(view: ReplicaView): void {
    const deposed = this.#deposed;
    if (deposed !== null && view.group === deposed.group && view.node !== deposed.node) this.#cutOff(deposed);
  }

  #cutOff(deposed: ReplicaView): void {
    const { network, nodes, trace } = this.#options;
    if (this.#deposed !== deposed || this.#cut) return;
    this.#cut = true;
    trace.add('nemesis', `doubt: ${deposed.node}, who leads s${deposed.group}, is cut off`);
    network.heal();
    const side = this.#companion === null ? [deposed.node] : [deposed.node, this.#companion];
    network.split(
      side,
      nodes.flatMap(({ id }) => (side.includes(id) ? [] : [id])),
    );
  }

  /** A leader has committed something. */
  committed(view: ReplicaView): void {
    const { random, readAt, renewElsewhere, scheduler, trace } = this.#options;
    const deposed = this.#deposed;
    if (deposed === null || view.group !== deposed.group || view.replica.term <= deposed.replica.term) return;
    this.#deposed = null;
    const companion = this.#companion;
    const asked = companion ?? deposed.node;
    void renewElsewhere(companion === null ? [asked] : [deposed.node, asked], deposed.group).then((keys) => {
      trace.add('nemesis', `doubt: ${asked} is asked, and let in again`);
      const staggerMs = random.pick(STAGGER_MS);
      for (let i = 0; i < LAST_READS; i++) {
        const delayMs = i === 0 ? 0 : this.#handOvers.between(0, staggerMs);
        scheduler.after(delayMs, () => readAt(asked, deposed.group, keys));
      }
      scheduler.after(random.between(0, staggerMs) + (companion === null ? 0 : PASSED_ON_MS), () => this.end());
    });
  }

  end(): void {
    this.#deposed = null;
    this.#options.network.heal();
  }
}
