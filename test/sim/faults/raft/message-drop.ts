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

import { isAcceptance, MessageType } from '../../../../src/raft/core/index.ts';
import type { Message } from '../../../../src/raft/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { SimNetwork } from '../../../support/network.ts';
import { dropMessages, hasEntries } from '../../../support/transport/raft-frames.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import type { Trace } from '../../common/trace.ts';
import type { ReplicaView } from '../../invariants/invariant.ts';

export interface MessageDropOptions {
  readonly scheduler: SimScheduler;
  readonly network: Pick<SimNetwork, 'filterRaft' | 'heal' | 'isolate'>;
  readonly nodes: readonly Pick<SimNode, 'id'>[];
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly leaders: () => readonly ReplicaView[];
  /** Writes keys of the shard through this node only. */
  readonly writeAt: (node: string, shard: number) => void;
  /** Writes keys of the shard, avoiding these nodes. */
  readonly writeElsewhere: (nodes: readonly string[], shard: number) => void;
  /** Crashes the node and restarts it later. */
  readonly crash: (node: string) => void;
}

type Kind = 'entries' | 'acks' | 'heartbeats';

const LOST: Readonly<Record<Kind, (message: Message) => boolean>> = {
  entries: hasEntries,
  acks: isAcceptance,
  heartbeats: ({ type }) => type === MessageType.Heartbeat,
};

const KINDS: readonly Kind[] = ['entries', 'entries', 'acks', 'heartbeats'];
/** Longer than the 100 ms heartbeat interval. */
const DROP_MS = [120, 700] as const;
/** Probabilities of firing on entering a joint configuration and a final one. */
const JOINT_PROBABILITY = 0.7;
const FINAL_PROBABILITY = 0.3;
const ISOLATION_MS = [1_500, 4_000] as const;
/** Write times by which a successor may have been elected. */
const WRITE_TIMES_MS = [1_200, 1_400, 1_800] as const;

export class MessageDrop {
  readonly #options: MessageDropOptions;
  #target: ReplicaView | null = null;

  constructor(options: MessageDropOptions) {
    this.#options = options;
  }

  begin(): void {
    const { leaders, random } = this.#options;
    const views = leaders();
    if (views.length > 0) this.#startDropping(random.pick(views), random.pick(KINDS));
  }

  /** Drops the entry after a configuration change: the one that leaves a joint configuration or settles a final one. */
  reconfigured(view: ReplicaView): void {
    const { random } = this.#options;
    if (random.chance(view.replica.conf.outgoing.length > 0 ? JOINT_PROBABILITY : FINAL_PROBABILITY))
      this.#startDropping(view, 'entries');
  }

  #startDropping(view: ReplicaView, kind: Kind): void {
    const { network, random, scheduler, trace } = this.#options;
    if (this.#target !== null) return;
    this.#target = view;
    trace.add('nemesis', `message_drop: dropping ${kind} of ${view.node}, leader of group ${view.group}`);
    network.filterRaft((frame, from, to) =>
      (kind === 'acks' ? to : from) === view.node ? dropMessages(frame, view.group, LOST[kind]) : frame,
    );
    if (kind === 'acks' && view.group !== 0) this.#options.writeAt(view.node, view.group);
    scheduler.after(random.between(...DROP_MS), () => {
      if (this.#target === view) this.#depose(view);
    });
  }

  #depose({ node, group }: ReplicaView): void {
    const { crash, network, nodes, random, writeElsewhere, scheduler, trace } = this.#options;
    const cutOff = random.chance(0.5);
    trace.add('nemesis', `message_drop: ${cutOff ? 'isolating' : 'crashing'} ${node}`);
    this.end();
    if (!cutOff) return crash(node);
    network.isolate(node, nodes);
    if (group !== 0) for (const atMs of WRITE_TIMES_MS) scheduler.after(atMs, () => writeElsewhere([node], group));
    scheduler.after(random.between(...ISOLATION_MS), () => network.heal());
  }

  end(): void {
    this.#target = null;
    this.#options.network.filterRaft(null);
  }
}
