/** Reads a mirror's source: collects its changes while the destination is being written, and measures the lag. */

import { Signal } from '../../api/signal.js';
import { hasReached } from '../../api/watch/watch-cursor.js';
import { sleep } from '../../client/abort.js';
import { isTransient } from '../../client/errors.js';
import type { ClientClock, QuorateClient, WatchEvent } from '../../client/index.js';
import { type Change, ChangeSet, isLeased } from './change-set.js';
import { isCheckpointKey } from './checkpoint.js';
import { RESET_HINT } from './destination.js';

const PROBE_INTERVAL_MS = 1_000;
const MAX_PROBES = 256;

export interface SourceOptions {
  readonly source: QuorateClient;
  readonly prefix: Buffer;
  readonly clock: ClientClock;
  readonly warn: (text: string) => void;
}

/** A cursor that follows every change acknowledged before the Unix time `atMs`. */
interface Probe {
  readonly cursor: string;
  readonly atMs: number;
}

export interface FeedBatch {
  readonly changes: ChangeSet;
  /** How many writes with a lease have become deletions. */
  readonly leased: number;
  readonly cursor: string;
  /** The time of the newest probe that `cursor` has reached since the previous batch. */
  readonly completeUntilMs: number | undefined;
}

/** A new, empty cluster at the address of a lost source must not erase the only remaining copy. */
function checked(event: WatchEvent): WatchEvent {
  if (event.type === 'reset') throw new Error(`the destination mirrors another cluster; ${RESET_HINT}`);
  return event;
}

/** Establishes a watch at `cursor`, or else at the present, and returns its position. */
export async function openCursor({ source, prefix }: SourceOptions, signal: AbortSignal, cursor?: string) {
  for await (const event of source.watch({ prefix, cursor, signal })) return checked(event).cursor;
  throw new Error('the client of the source is closed');
}

export class SourceFeed {
  readonly #options: SourceOptions;
  readonly #arrived = new Signal();
  readonly #taken = new Signal();
  #changes: ChangeSet;
  #leased = 0;
  #cursor: string;
  #probes: Probe[] = [];
  #hasNews = false;
  #failure: { readonly error: unknown } | null = null;

  /** Reads from `cursor` until `signal` aborts. */
  constructor(options: SourceOptions, cursor: string, signal: AbortSignal) {
    this.#options = options;
    this.#changes = new ChangeSet(options.clock);
    this.#cursor = cursor;
    Promise.all([this.#follow(signal), this.#probe(signal)]).catch((error) => {
      this.#failure = { error };
      this.#announce();
    });
  }

  /** Resolves when `take()` may have something new. */
  async wait(): Promise<void> {
    if (!this.#hasNews) await this.#arrived.wait();
  }

  /** Returns what has arrived since the last call. Throws the error that ended the watch. */
  take(): FeedBatch {
    if (this.#failure !== null) throw this.#failure.error;
    const reached = this.#probes.findLastIndex((probe) => hasReached(this.#cursor, probe.cursor));
    const completeUntilMs = this.#probes.splice(0, reached + 1).at(-1)?.atMs;
    const batch = { changes: this.#changes, leased: this.#leased, cursor: this.#cursor, completeUntilMs };
    this.#changes = new ChangeSet(this.#options.clock);
    this.#leased = 0;
    this.#hasNews = false;
    this.#taken.notifyAll();
    return batch;
  }

  #announce(): void {
    this.#hasNews = true;
    this.#arrived.notifyAll();
  }

  async #follow(signal: AbortSignal): Promise<void> {
    const { source, prefix } = this.#options;
    for await (const event of source.watch({ prefix, cursor: this.#cursor, progress: true, signal })) {
      const change = await this.#changeOf(checked(event));
      if (change !== null) this.#changes.add(change);
      this.#cursor = event.cursor;
      this.#announce();
      if (this.#changes.isFull) await this.#taken.wait();
    }
  }

  async #changeOf(event: WatchEvent): Promise<Change | null> {
    if (!('key' in event) || isCheckpointKey(event.key)) return null;
    const { key } = event;
    if (event.type !== 'put') return { key, value: null };
    // A large value has been replaced since. Waiting for the next event could starve a key that changes constantly.
    const current = event.value === null ? await this.#options.source.get(key) : event;
    if (current !== null && !isLeased(current)) return { key, ...current };
    if (current !== null) this.#leased++;
    return { key, value: null };
  }

  /** Events carry no time, so the lag is the age of the newest probe that the watch has reached. */
  async #probe(signal: AbortSignal): Promise<void> {
    const { clock, warn } = this.#options;
    for (;;) {
      try {
        const atMs = clock.wallMs();
        const cursor = await openCursor(this.#options, signal);
        if (this.#probes.length === MAX_PROBES) this.#probes = this.#probes.filter((_, index) => index % 2 === 0);
        this.#probes.push({ atMs, cursor });
        this.#announce();
      } catch (error) {
        if (!isTransient(error)) throw error;
        warn(`the source is unavailable: ${(error as Error).message}`);
      }
      await sleep(clock, PROBE_INTERVAL_MS, signal);
    }
  }
}
