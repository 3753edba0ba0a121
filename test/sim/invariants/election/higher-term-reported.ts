/** A leader or candidate of an earlier term is told of the later one (dissertation, figure 3.1; F16, F17): else each may wait for the other for ever. */
import { type Message, MessageType, type RaftCore, type Ready } from '../../../../src/raft/core/index.js';
import type { CoreListener } from '../core-listener.js';

const REQUESTS: readonly MessageType[] = [
  MessageType.Append,
  MessageType.Heartbeat,
  MessageType.PreVote,
  MessageType.Vote,
];

export class LaterTermsAreTold implements CoreListener {
  readonly #failed: (what: string) => void;
  /** The last outdated request since the Ready before. */
  readonly #outdated = new WeakMap<RaftCore, Message>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  heard(core: RaftCore, message: Message): void {
    if (message.term < core.term && REQUESTS.includes(message.type)) this.#outdated.set(core, message);
  }

  said(core: RaftCore, { messages }: Ready): void {
    const request = this.#outdated.get(core);
    if (request === undefined) return;
    this.#outdated.delete(core);
    if (!messages.some(({ to, term }) => to === request.from && term > request.term))
      this.#failed(
        `later terms are told: replica ${core.id} is in term ${core.term}, and leaves ${request.from} in term ${request.term}`,
      );
  }
}
