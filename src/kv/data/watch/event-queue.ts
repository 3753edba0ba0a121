/** Buffers a watcher's encoded events until its connection takes them. Producers pause while it is full. */

import type { WatchEvent } from '../../api/index.ts';
import type { Reservation } from '../../api/limits/allowance.ts';
import { Signal } from '../../api/signal.ts';
import type { TurnBudget } from '../../api/turn-budget.ts';

const FULL_CHARS = 64 * 1024;
/** Memory is held in steps of this size, so that most events need no accounting. */
const STEP_BYTES = 16_384;
/** The time to send events is estimated from their length, plus fixed costs per event and per socket write. */
const CHARS_PER_MS = 105_000;
const EVENT_CHARS = 256;
const WRITE_CHARS = 2_048;

export class EventQueue {
  readonly #encode: (event: WatchEvent) => string;
  readonly #turnBudget: TurnBudget;
  readonly #memory: Reservation;
  readonly #filled = new Signal();
  readonly #emptied = new Signal();
  #text = '';
  #heldBytes = 0;
  /** True if the client's share has no room for more than is queued. */
  #isShort = false;
  #ended = false;

  constructor(encode: (event: WatchEvent) => string, turnBudget: TurnBudget, memory: Reservation) {
    this.#encode = encode;
    this.#turnBudget = turnBudget;
    this.#memory = memory;
  }

  get isEnded(): boolean {
    return this.#ended;
  }

  get isFull(): boolean {
    return (this.#text.length >= FULL_CHARS || this.#isShort) && !this.#ended;
  }

  get hasWaitingProducers(): boolean {
    return this.#emptied.hasWaiters;
  }

  async waitForSpace(): Promise<void> {
    while (this.isFull) await this.#emptied.wait();
  }

  /** Ignored after `end`. */
  push(event: WatchEvent): void {
    if (this.#ended) return;
    const text = this.#encode(event);
    this.#turnBudget.spend((text.length + EVENT_CHARS + (this.#text === '' ? WRITE_CHARS : 0)) / CHARS_PER_MS);
    this.#text += text;
    // A string takes up to two bytes per character.
    if (2 * this.#text.length > this.#heldBytes) {
      this.#heldBytes = Math.ceil((2 * this.#text.length) / STEP_BYTES) * STEP_BYTES;
      this.#isShort = !this.#memory.trySet(this.#heldBytes);
      if (this.#isShort) this.#memory.set(this.#heldBytes);
    }
    this.#filled.notifyAll();
  }

  /** Resolves to all queued events, or to null once the queue has ended and is empty. */
  async take(): Promise<string | null> {
    while (this.#text === '' && !this.#ended) await this.#filled.wait();
    const text = this.#text;
    this.#text = '';
    this.#heldBytes = 0;
    this.#isShort = false;
    this.#memory.set(0);
    this.#emptied.notifyAll();
    return text === '' ? null : text;
  }

  end(): void {
    this.#ended = true;
    this.#filled.notifyAll();
    this.#emptied.notifyAll();
  }
}
