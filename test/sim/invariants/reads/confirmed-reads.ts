/**
 * ReadIndex (dissertation, section 6.4; F10, F12): what lets a read go ahead was said after the read was asked for. A leader has
 * such a word of a quorum, a follower of the leader. A history shows the lack of it only where the office changed hands in just that
 * moment; this sees it at any read.
 */
import {
  type ConfState,
  type Message,
  MessageType,
  type RaftCore,
  type Ready,
} from '../../../../src/raft/core/index.js';
import { type CoreListener, isQuorum } from '../core-listener.js';

type Core = Pick<RaftCore, 'id' | 'conf'>;

/** Of one life of a replica. Moments are counted, as no simulated time may pass between them. */
interface Knowledge {
  /** When it was asked: by context, or by follower and its number. */
  readonly asked: Map<number | string, number>;
  /** When the newest answer to a heartbeat was sent that it has of each member, and that to a question of its own. */
  readonly confirmed: Map<number, number>;
  answered: number;
  /** As of the Ready before: what it answers now it may have decided then. */
  conf: ConfState;
}

const isAnswer = ({ type }: Message): boolean =>
  type === MessageType.HeartbeatResponse || type === MessageType.ReadIndexResponse;
const wordsOf = ({ type, from, to, term, logTerm, context }: Message): string =>
  `${type} ${from} ${to} ${term} ${logTerm} ${context}`;

export class ConfirmedReads implements CoreListener {
  readonly #failed: (what: string) => void;
  readonly #knowledge = new WeakMap<Core, Knowledge>();
  /** When an answer in these words was sent last: of several that read alike, any counts as the newest. */
  readonly #sent = new Map<string, number>();
  #moment = 0;

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  /** A question that is repeated is as old as it was. */
  asked(core: Core, question: number | string): void {
    const { asked } = this.#of(core);
    if (!asked.has(question)) asked.set(question, ++this.#moment);
  }

  heard(core: Core, message: Message): void {
    if (message.type === MessageType.ReadIndex) this.asked(core, `${message.from} ${message.context}`);
    if (!isAnswer(message)) return;
    const known = this.#of(core);
    const sent = this.#sent.get(wordsOf(message)) ?? 0;
    if (message.type === MessageType.HeartbeatResponse)
      known.confirmed.set(message.from, Math.max(sent, known.confirmed.get(message.from) ?? 0));
    else if (!message.reject) known.answered = Math.max(sent, known.answered);
  }

  said(core: Core, ready: Pick<Ready, 'reads' | 'messages' | 'messagesAfterAppend'>): void {
    for (const { context, index } of ready.reads) if (index !== null) this.#granted(core, context);
    for (const message of ready.messages) this.#sends(core, message);
    for (const message of ready.messagesAfterAppend) this.#sends(core, message);
    this.#of(core).conf = core.conf;
  }

  #sends(core: Core, message: Message): void {
    if (isAnswer(message)) this.#sent.set(wordsOf(message), this.#moment);
    if (message.type === MessageType.ReadIndexResponse && !message.reject)
      this.#granted(core, `${message.to} ${message.context}`);
  }

  #granted(core: Core, question: number | string): void {
    const { asked, confirmed, answered, conf } = this.#of(core);
    const since = asked.get(question) ?? Number.POSITIVE_INFINITY;
    const vouches = (id: number): boolean => id === core.id || (confirmed.get(id) ?? 0) >= since;
    if (answered < since && !isQuorum(core.conf, vouches) && !isQuorum(conf, vouches))
      this.#failed(`reads are confirmed: replica ${core.id} grants one without a later word of a quorum or its leader`);
  }

  #of(core: Core): Knowledge {
    let known = this.#knowledge.get(core);
    if (known === undefined) {
      known = { asked: new Map(), confirmed: new Map(), answered: 0, conf: core.conf };
      this.#knowledge.set(core, known);
    }
    return known;
  }
}
