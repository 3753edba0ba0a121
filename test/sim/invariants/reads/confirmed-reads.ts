/**
 * Checks ReadIndex (Raft dissertation, section 6.4): a read is confirmed only by messages sent after it started, from a
 * quorum on a leader and from the leader on a follower. A follower's request counts as its own confirmation. The
 * history would show a violation only if leadership changed at that very moment.
 */
import {
  type ConfState,
  type HeartbeatResponse,
  type Message,
  MessageType,
  type RaftCore,
  type ReadIndexResponse,
  type Ready,
} from '../../../../src/raft/core/index.ts';
import { type CoreListener, isQuorum } from '../core-listener.ts';

type Core = Pick<RaftCore, 'id' | 'conf'>;

/** State of one Raft core. Times are logical, because no simulated time may pass between events. */
interface ReadState {
  /** Start time of each read, by context, or by follower and context. */
  readonly started: Map<number | string, number>;
  /** Send times of the newest heartbeat response from each member, and of the newest ReadIndex response. */
  readonly confirmed: Map<number, number>;
  answered: number;
  /** The configuration at the previous Ready, under which a read may have been confirmed. */
  conf: ConfState;
}

const isResponse = (message: Message) =>
  message.type === MessageType.HeartbeatResponse || message.type === MessageType.ReadIndexResponse;

function keyOf(response: HeartbeatResponse | ReadIndexResponse): string {
  const { type, from, to, term } = response;
  const request =
    type === MessageType.HeartbeatResponse ? `${response.sentTick} ${response.readRound}` : response.requestId;
  return `${type} ${from} ${to} ${term} ${request}`;
}

export class ConfirmedReads implements CoreListener {
  readonly #failed: (what: string) => void;
  readonly #states = new WeakMap<Core, ReadState>();
  /** The latest send time of each response. Identical responses are indistinguishable, so the latest counts. */
  readonly #sent = new Map<string, number>();
  #logicalTime = 0;

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  /** A retried request keeps its original start time. */
  onRead(core: Core, read: number | string): void {
    const { started } = this.#of(core);
    if (!started.has(read)) started.set(read, ++this.#logicalTime);
  }

  onMessage(core: Core, message: Message): void {
    if (message.type === MessageType.ReadIndex) this.onRead(core, `${message.from} ${message.requestId}`);
    if (!isResponse(message)) return;
    const known = this.#of(core);
    const sent = this.#sent.get(keyOf(message)) ?? 0;
    if (message.type === MessageType.HeartbeatResponse)
      known.confirmed.set(message.from, Math.max(sent, known.confirmed.get(message.from) ?? 0));
    else if (message.readIndex !== null) known.answered = Math.max(sent, known.answered);
  }

  onReady(core: Core, ready: Pick<Ready, 'reads' | 'messages' | 'messagesAfterAppend'>): void {
    for (const { context, index } of ready.reads) if (index !== null) this.#granted(core, context);
    for (const message of ready.messages) this.#sends(core, message);
    for (const message of ready.messagesAfterAppend) this.#sends(core, message);
    this.#of(core).conf = core.conf;
  }

  #sends(core: Core, message: Message): void {
    if (isResponse(message)) this.#sent.set(keyOf(message), this.#logicalTime);
    if (message.type === MessageType.ReadIndexResponse && message.readIndex !== null)
      this.#granted(core, `${message.to} ${message.requestId}`, message.to);
  }

  #granted(core: Core, read: number | string, requester = core.id): void {
    const { started, confirmed, answered, conf } = this.#of(core);
    const since = started.get(read) ?? Number.POSITIVE_INFINITY;
    const confirms = (id: number): boolean => id === core.id || id === requester || (confirmed.get(id) ?? 0) >= since;
    if (answered < since && !isQuorum(core.conf, confirms) && !isQuorum(conf, confirms))
      this.#failed(`confirmed reads: replica ${core.id} granted a read without a later confirmation`);
  }

  #of(core: Core): ReadState {
    let known = this.#states.get(core);
    if (known === undefined) {
      known = { started: new Map(), confirmed: new Map(), answered: 0, conf: core.conf };
      this.#states.set(core, known);
    }
    return known;
  }
}
