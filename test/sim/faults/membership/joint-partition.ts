/**
 * A group falls apart along the line between two configurations (section 4.3 of Ongaro's dissertation, F21). Its leader has just
 * gone over to a joint one, and those who stay behind have not heard of that: of them a majority of the old voters can elect a
 * leader and commit. On the other side are the leader and newcomers, a majority of the new voters and not of the old: they must
 * neither elect anybody nor confirm a read. By chance networks hardly ever part so within the round trip that it takes.
 *
 * In half of all cases the leader sleeps until the others have acknowledged a write, and is asked as it wakes: it still
 * takes itself for one then, and all whom it reaches agree.
 */
import type { ConfState } from '../../../../src/raft/index.js';
import type { SimScheduler } from '../../../support/clock.js';
import type { SimNetwork } from '../../../support/network.js';
import type { SimRandom } from '../../../support/random.js';
import type { SimNode } from '../../cluster/sim-node.js';
import type { Trace } from '../../common/trace.js';
import type { ReplicaView } from '../../invariants/invariant.js';

export interface RiftOptions {
  readonly scheduler: SimScheduler;
  readonly network: Pick<SimNetwork, 'heal' | 'split'>;
  readonly nodes: readonly Pick<SimNode, 'id'>[];
  readonly random: SimRandom;
  readonly trace: Trace;
  /** The node's process does nothing until the answer is called. */
  readonly pause: (node: string) => () => void;
  /** Clients who know no other node read these keys of this shard there. */
  readonly readAt: (node: string, shard: number, keys: readonly string[]) => void;
  /** Clients who know no other node write keys of this shard there. Resolves with them when that is over. */
  readonly renewAt: (node: string, shard: number) => Promise<readonly string[]>;
}

interface Torn {
  readonly view: ReplicaView;
  readonly term: number;
  /** null: it is awake. */
  readonly wake: (() => void) | null;
}

/** Others are to end as they would. */
const TORN = 0.7;
/** Both sides need an election timeout or two, and the time to commit something. */
const TORN_MS = 6_000;
/** Before it steps down; and its newcomers have to be heard of again. */
const ASKED_MS = 400;

export class Rift {
  readonly #options: RiftOptions;
  #torn: Torn | null = null;

  constructor(options: RiftOptions) {
    this.#options = options;
  }

  /** A leader has gone over to another configuration. */
  reconfigured(view: ReplicaView): void {
    const { network, nodes, pause, random, scheduler, trace } = this.#options;
    const side = sideOf(view.node, view.replica.conf);
    if (this.#torn !== null || side === null || !random.chance(TORN)) return;
    const others = nodes.flatMap(({ id }) => (side.includes(id) ? [] : [id]));
    const sleeps = random.chance(0.5) && view.group !== 0;
    trace.add(
      'nemesis',
      `rift: ${side} of group ${view.group} part from ${others}${sleeps ? `, ${view.node} sleeps` : ''}`,
    );
    network.heal();
    network.split(side, others);
    const torn = { view, term: view.replica.term, wake: sleeps ? pause(view.node) : null };
    this.#torn = torn;
    scheduler.after(TORN_MS, () => {
      if (this.#torn === torn) this.end();
    });
  }

  /** A leader has committed something. */
  committed({ node: successor, group, replica }: ReplicaView): void {
    const torn = this.#torn;
    if (torn === null || torn.wake === null || group !== torn.view.group || replica.term <= torn.term) return;
    const { readAt, renewAt, scheduler, trace } = this.#options;
    const { node } = torn.view;
    // Asked once, by whoever has seen the others commit first.
    this.#torn = { ...torn, wake: null };
    const asked = this.#torn;
    // Others may take the one that sleeps for the leader yet, and wait for it.
    void renewAt(successor, group).then((keys) => {
      torn.wake?.();
      if (this.#torn !== asked) return;
      trace.add('nemesis', `rift: ${node} wakes, and is asked for ${keys}`);
      readAt(node, group, keys);
      scheduler.after(ASKED_MS, () => {
        if (this.#torn === asked) this.end();
      });
    });
  }

  end(): void {
    if (this.#torn === null) return;
    this.#torn.wake?.();
    this.#torn = null;
    this.#options.network.heal();
  }
}

/** The leader, newcomers and as few others as make a majority of the new voters; null: they would be one of the old voters, too. */
export function sideOf(leader: string, { voters, outgoing }: ConfState): readonly string[] | null {
  if (outgoing.length === 0) return null;
  const isOld = (id: number): boolean => outgoing.some((member) => member.id === id);
  const rank = ({ id, node }: ConfState['voters'][number]): number => (node === leader ? 0 : isOld(id) ? 2 : 1);
  const ranked = [...voters].sort((a, b) => rank(a) - rank(b));
  const side = ranked.slice(0, Math.floor(voters.length / 2) + 1);
  const old = side.filter(({ id }) => isOld(id)).length;
  return 2 * old > outgoing.length ? null : side.map(({ node }) => node);
}
