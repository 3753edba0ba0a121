/**
 * Checks that a request from an older term gets a reply with the current one (Raft dissertation, figure 3.1). Otherwise
 * both sides could wait for each other forever.
 */
import { type Message, MessageType, type RaftCore, type Ready } from '../../../../src/raft/core/index.ts';
import type { CoreListener } from '../core-listener.ts';

const REQUESTS: readonly MessageType[] = [
  MessageType.Append,
  MessageType.Heartbeat,
  MessageType.PreVote,
  MessageType.Vote,
];

export class HigherTermReported implements CoreListener {
  readonly #failed: (what: string) => void;
  /** The last outdated request since the previous Ready. */
  readonly #outdated = new WeakMap<RaftCore, Message>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  onMessage(core: RaftCore, message: Message): void {
    if (message.term < core.term && REQUESTS.includes(message.type)) this.#outdated.set(core, message);
  }

  onReady(core: RaftCore, { messages }: Ready): void {
    const request = this.#outdated.get(core);
    if (request === undefined) return;
    this.#outdated.delete(core);
    if (!messages.some(({ to, term }) => to === request.from && term > request.term))
      this.#failed(
        `higher term reported: replica ${core.id} in term ${core.term} ignored ${request.from} in term ${request.term}`,
      );
  }
}
