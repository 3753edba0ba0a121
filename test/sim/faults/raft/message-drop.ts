/**
 * The `message_drop` fault: briefly drops one type of Raft message to or from a leader, then deposes it. Unlike a
 * partition, this leaves leader and followers with different views.
 *
 *   entries     Followers learn the commit index but not the entries after it. The next leader may start in a joint
 *               configuration (Raft dissertation, section 4.3), and the old leader's tail is overwritten.
 *   acks        Followers hold entries that the leader has not seen committed. It may later receive a snapshot that
 *               skips proposals its clients still wait for.
 *   heartbeats  Followers get only entries. That must neither count as silence nor confirm reads.
 */
import { MessageType } from '../../../../src/raft/core/index.js';
import type { Message } from '../../../../src/raft/index.js';
import type { SimScheduler } from '../../../support/clock.js';
import type { SimNetwork } from '../../../support/network.js';
import { without } from '../../../support/raft-frames.js';
import type { SimRandom } from '../../../support/random.js';
import type { SimNode } from '../../cluster/sim-node.js';
import type { Trace } from '../../common/trace.js';
import type { ReplicaView } from '../../invariants/invariant.js';

export interface MuffleOptions {
  readonly scheduler: SimScheduler;
  readonly network: Pick<SimNetwork, 'filterRaft' | 'heal' | 'isolate'>;
  readonly nodes: readonly Pick<SimNode, 'id'>[];
  readonly random: SimRandom;
  readonly trace: Trace;
  readonly leaders: () => readonly ReplicaView[];
  /** Writes keys of the shard through this node only. */
  readonly renewAt: (node: string, shard: number) => void;
  /** Writes keys of the shard, avoiding these nodes. */
  readonly renewElsewhere: (nodes: readonly string[], shard: number) => void;
  /** Crashes the node and restarts it later. */
  readonly crash: (node: string) => void;
}

type Kind = 'entries' | 'answers' | 'beats';

const LOST: Readonly<Record<Kind, (message: Message) => boolean>> = {
  entries: ({ type, entries }) => type === MessageType.Append && entries.length > 0,
  answers: ({ type, reject }) => type === MessageType.AppendResponse && !reject,
  beats: ({ type }) => type === MessageType.Heartbeat,
};

const KINDS: readonly Kind[] = ['entries', 'entries', 'answers', 'beats'];
/** Longer than the 100 ms heartbeat interval. */
const MUFFLED_MS = [120, 700] as const;
/** Probabilities of firing on entering a joint configuration and a final one. */
const HALFWAY = 0.7;
const SETTLING = 0.3;
const CUT_OFF_MS = [1_500, 4_000] as const;
/** Write times by which a successor may have been elected. */
const RENEWED_MS = [1_200, 1_400, 1_800] as const;

export class Muffle {
  readonly #options: MuffleOptions;
  #muffled: ReplicaView | null = null;

  constructor(options: MuffleOptions) {
    this.#options = options;
  }

  begin(): void {
    const { leaders, random } = this.#options;
    const views = leaders();
    if (views.length > 0) this.#muffle(random.pick(views), random.pick(KINDS));
  }

  /** Drops the entry after a configuration change: the one that leaves a joint configuration or settles a final one. */
  reconfigured(view: ReplicaView): void {
    const { random } = this.#options;
    if (random.chance(view.replica.conf.outgoing.length > 0 ? HALFWAY : SETTLING)) this.#muffle(view, 'entries');
  }

  #muffle(view: ReplicaView, kind: Kind): void {
    const { network, random, scheduler, trace } = this.#options;
    if (this.#muffled !== null) return;
    this.#muffled = view;
    trace.add('nemesis', `message_drop: dropping ${kind} of ${view.node}, leader of group ${view.group}`);
    network.filterRaft((frame, from, to) =>
      (kind === 'answers' ? to : from) === view.node ? without(frame, view.group, LOST[kind]) : frame,
    );
    if (kind === 'answers' && view.group !== 0) this.#options.renewAt(view.node, view.group);
    scheduler.after(random.between(...MUFFLED_MS), () => {
      if (this.#muffled === view) this.#fall(view);
    });
  }

  #fall({ node, group }: ReplicaView): void {
    const { crash, network, nodes, random, renewElsewhere, scheduler, trace } = this.#options;
    const cutOff = random.chance(0.5);
    trace.add('nemesis', `message_drop: ${cutOff ? 'isolating' : 'crashing'} ${node}`);
    this.end();
    if (!cutOff) return crash(node);
    network.isolate(node, nodes);
    if (group !== 0) for (const atMs of RENEWED_MS) scheduler.after(atMs, () => renewElsewhere([node], group));
    scheduler.after(random.between(...CUT_OFF_MS), () => network.heal());
  }

  end(): void {
    this.#muffled = null;
    this.#options.network.filterRaft(null);
  }
}
