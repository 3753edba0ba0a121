/** Buffers a watcher's encoded events until its connection takes them. Producers pause while it is full. */
import type { WatchEvent } from '../../api/index.js';
import { Signal } from '../../api/signal.js';
import type { Pacer } from './pacer.js';

const FULL_CHARS = 64 * 1024;

export class EventQueue {
  readonly #encode: (event: WatchEvent) => string;
  readonly #pacer: Pick<Pacer, 'charge'>;
  readonly #filled = new Signal();
  readonly #emptied = new Signal();
  #text = '';
  #ended = false;

  constructor(encode: (event: WatchEvent) => string, pacer: Pick<Pacer, 'charge'>) {
    this.#encode = encode;
    this.#pacer = pacer;
  }

  get isEnded(): boolean {
    return this.#ended;
  }

  get isFull(): boolean {
    return this.#text.length >= FULL_CHARS && !this.#ended;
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
    this.#pacer.charge(text.length, this.#text === '');
    this.#text += text;
    this.#filled.notifyAll();
  }

  /** Resolves to all queued events, or to null once the queue has ended and is empty. */
  async take(): Promise<string | null> {
    while (this.#text === '' && !this.#ended) await this.#filled.wait();
    const text = this.#text;
    this.#text = '';
    this.#emptied.notifyAll();
    return text === '' ? null : text;
  }

  end(): void {
    this.#ended = true;
    this.#filled.notifyAll();
    this.#emptied.notifyAll();
  }
}
