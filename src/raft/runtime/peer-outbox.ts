/**
 * Batches each turn's messages into one frame per peer. Appends get one frame and transport lane per group, so that a
 * busy group cannot delay heartbeats or other groups on a slow link.
 */
import { type GroupId, type Message, MessageType, type NodeId, type ReplicaId } from '../core/index.ts';
import { Channel, type Clock, type Timer, type Transport } from '../ports.ts';
import { encodeMessages, type GroupMessage } from '../transport/index.ts';

const COMMIT_NOTICE_DELAY_MS = 2;
/** After this long without a commit notice, another message is unlikely to follow the next one soon. */
const QUIET_MS = 20;

interface PeerOutboxOptions {
  readonly clock: Clock;
  readonly transport: Transport;
  /** Requests a call of `flush` at the end of the turn. */
  readonly wake: () => void;
  readonly unreachable: (group: GroupId, to: ReplicaId) => void;
}

export class PeerOutbox {
  readonly #options: PeerOutboxOptions;
  readonly #outgoing = new Map<NodeId, GroupMessage[]>();
  /** Peers to send to in this turn. Replaced rather than cleared (docs/design/raft.md, "Garbage collection"). */
  #urgent = new Set<NodeId>();
  #flushTimer: Timer | null = null;
  #hasNewNotice = false;
  /** The commit index in the last notice of any group. */
  #noticedCommit = -1;
  /** The end of the last turn that had a commit notice. */
  #noticedMs = Number.NEGATIVE_INFINITY;
  #closed = false;

  constructor(options: PeerOutboxOptions) {
    this.#options = options;
  }

  add(to: NodeId, group: GroupId, message: Message): void {
    const waiting = this.#outgoing.get(to);
    if (waiting === undefined) this.#outgoing.set(to, [{ group, message }]);
    else waiting.push({ group, message });
    const isCommitNotice = message.type === MessageType.Append && message.entries.length === 0;
    if (isCommitNotice) {
      // A heartbeat response that overtakes an acknowledgement also causes an empty Append, which repeats the last commit
      // index. That is no sign of load, and must not delay the notice that follows it.
      if (message.commit !== this.#noticedCommit) this.#hasNewNotice = true;
      this.#noticedCommit = message.commit;
      if (this.#options.clock.monotonicMs() - this.#noticedMs < QUIET_MS) return this.#flushLater();
    }
    this.#urgent.add(to);
    this.#options.wake();
  }

  /** Delays frequent commit notices so that they can share a frame with the next message. Halves frames under load. */
  #flushLater(): void {
    this.#flushTimer ??= this.#options.clock.after(COMMIT_NOTICE_DELAY_MS, () => {
      this.#flushTimer = null;
      if (this.#closed) return;
      for (const to of this.#outgoing.keys()) this.#urgent.add(to);
      this.flush();
    });
  }

  flush(): void {
    if (this.#hasNewNotice) this.#noticedMs = this.#options.clock.monotonicMs();
    this.#hasNewNotice = false;
    for (const to of this.#urgent) {
      const batch = this.#outgoing.get(to);
      if (batch === undefined || batch.length === 0) continue;
      this.#outgoing.set(to, []);
      for (const [lane, part] of byLane(batch)) this.#send(to, part, lane);
    }
    if (this.#urgent.size > 0) this.#urgent = new Set();
  }

  #send(to: NodeId, batch: readonly GroupMessage[], lane: GroupId | undefined): void {
    for (const frame of encodeMessages(batch)) {
      if (this.#options.transport.send(to, Channel.Raft, frame, lane)) continue;
      for (const { group, message } of batch) this.#options.unreachable(group, message.to);
      return;
    }
  }

  close(): void {
    this.#closed = true;
    this.#flushTimer?.cancel();
  }
}

/**
 * Assigns messages to transport lanes. A group's Appends must stay in order, and TimeoutNow must not overtake them
 * because they may commit a membership change. Other messages tolerate reordering and get no lane.
 */
function byLane(batch: readonly GroupMessage[]): Map<GroupId | undefined, GroupMessage[]> {
  const lanes = new Map<GroupId | undefined, GroupMessage[]>();
  for (const outgoing of batch) {
    const { type } = outgoing.message;
    const lane = type === MessageType.Append || type === MessageType.TimeoutNow ? outgoing.group : undefined;
    const part = lanes.get(lane);
    if (part === undefined) lanes.set(lane, [outgoing]);
    else part.push(outgoing);
  }
  return lanes;
}
