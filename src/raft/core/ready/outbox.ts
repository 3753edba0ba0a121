/**
 * Collects messages for the next Ready. Vote requests, granted votes and acceptances state something that must survive
 * a crash, so they wait for a durable write (section 3.8). Other messages, including pre-votes, are sent at once.
 */
import { isAcceptance, type Message } from '../messages.ts';

const NO_MESSAGES: readonly Message[] = Object.freeze([]);

export class Outbox {
  #now: Message[] = [];
  #afterAppend: Message[] = [];

  get hasNow(): boolean {
    return this.#now.length > 0;
  }
  get hasAfterAppend(): boolean {
    return this.#afterAppend.length > 0;
  }

  send(message: Message): void {
    this.#now.push(message);
  }

  sendAll(messages: readonly Message[]): void {
    for (const message of messages) this.#now.push(message);
  }

  /** Queues a message until the next write is durable. Consecutive acceptances are coalesced. */
  sendAfterAppend(message: Message): void {
    const pending = this.#afterAppend;
    const previous = pending[pending.length - 1];
    if (
      previous !== undefined &&
      isAcceptance(message) &&
      isAcceptance(previous) &&
      previous.to === message.to &&
      previous.term === message.term &&
      previous.matchIndex <= message.matchIndex
    ) {
      pending[pending.length - 1] = message;
      return;
    }
    pending.push(message);
  }

  takeNow(): readonly Message[] {
    if (this.#now.length === 0) return NO_MESSAGES;
    const taken = this.#now;
    this.#now = [];
    return taken;
  }

  takeAfterAppend(): readonly Message[] {
    if (this.#afterAppend.length === 0) return NO_MESSAGES;
    const taken = this.#afterAppend;
    this.#afterAppend = [];
    return taken;
  }
}
