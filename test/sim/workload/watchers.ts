/** Watches keys and prefixes throughout a run. Watchers disconnect at random events and resume on other nodes. */

import type { SeededRandom } from '../../../src/seeded-random.ts';
import type { SimScheduler } from '../../support/clock.ts';
import type { SimHttp } from '../../support/sim-http.ts';
import { parseEvents, type ReceivedEvent } from '../../support/watch-events.ts';
import type { Trace } from '../common/trace.ts';
import { type CommittedChanges, WatchChecker } from '../invariants/watch/committed-changes.ts';

interface WatcherOptions {
  readonly scheduler: SimScheduler;
  readonly http: SimHttp;
  readonly nodes: readonly { readonly id: string }[];
  readonly random: SeededRandom;
  readonly committed: CommittedChanges;
  readonly trace: Trace;
  readonly failed: (what: string) => void;
}

const RETRYABLE = new Set(['unavailable', 'slot_moving', 'no_leader']);
const MAX_CONNECTION_MS = 8_000;
/** Long enough for slots to move several times meanwhile. */
const MAX_ABSENCE_MS = 5_000;

/** Starts watchers of all keys, of a prefix, of two of `keys`, and of the hash tag that some of `keys` have. */
export function startWatchers(options: WatcherOptions, keys: readonly string[]): SimWatcher[] {
  const filters = [
    ['prefix', ''],
    ['prefix', options.random.pick(['k', '{'])],
    ['key', keys[0]!],
    ['key', keys[1]!],
    ['prefix', '{t}'],
  ] as const;
  return filters.map(([kind, text]) => new SimWatcher(options, kind, text));
}

export class SimWatcher {
  readonly #options: WatcherOptions;
  readonly #filter: string;
  readonly #isWatched: (key: string) => boolean;
  #checker: WatchChecker | null = null;
  #cursor: string | null = null;
  #connection = new AbortController();
  #phase: 'faulty' | 'catching up' | 'stopped' = 'faulty';

  constructor(options: WatcherOptions, kind: 'key' | 'prefix', text: string) {
    this.#options = options;
    this.#filter = `${kind}=${encodeURIComponent(text)}`;
    this.#isWatched = (key) => (kind === 'key' ? key === text : key.startsWith(text));
    void this.#run();
  }

  /** Stops disconnecting and starting over on purpose. */
  catchUp(): void {
    this.#phase = 'catching up';
  }

  /** Describes what the watcher has yet to receive. */
  missing(): string[] {
    const missing = this.#checker!.missing();
    return missing === null ? [] : [`the watcher of ${this.#filter} lacks ${missing}`];
  }

  stop(): void {
    this.#phase = 'stopped';
    this.#connection.abort();
  }

  #sometimes(probability: number): boolean {
    return this.#phase === 'faulty' && this.#options.random.chance(probability);
  }

  async #run(): Promise<void> {
    const { scheduler, random } = this.#options;
    while (this.#phase !== 'stopped') {
      const connection = new AbortController();
      this.#connection = connection;
      const timer = scheduler.after(random.between(500, MAX_CONNECTION_MS), () => connection.abort());
      const wasConnected = await this.#connect(connection.signal);
      timer.cancel();
      connection.abort();
      // Starting over while behind would hide a stalled watch.
      if (wasConnected && this.#sometimes(0.1) && this.missing().length === 0) this.#cursor = null;
      const absenceMs = wasConnected && this.#sometimes(0.5) ? random.between(0, MAX_ABSENCE_MS) : 200;
      await new Promise<void>((resolve) => scheduler.after(absenceMs, resolve));
    }
  }

  /** Reads one connection to its end. Returns false if the watch was not established. */
  async #connect(signal: AbortSignal): Promise<boolean> {
    const { http, nodes, random, committed, trace } = this.#options;
    const initial = random.chance(0.6);
    if (this.#cursor === null) this.#checker = new WatchChecker(committed, this.#isWatched, initial);
    const query = `${this.#filter}&initial=${initial}&cursor=${this.#cursor ?? ''}&timeout=1s`;
    const url = `http://${random.pick(nodes).id}:80/v1/watch?${query}`;
    const request = { method: 'GET', url, headers: {}, timeoutMs: 1_500, stream: true, signal } as const;
    const response = await http.send(request).catch(() => null);
    trace.add('watcher', `${url}: ${response?.status ?? 'no response'}`);
    if (response?.stream === undefined) {
      if (response !== null) this.#receive({ event: 'error', ...JSON.parse(response.body.toString()) });
      return false;
    }
    for (const chunks = response.stream[Symbol.asyncIterator](); ;) {
      const chunk = await chunks.next().catch(() => null);
      if (chunk === null || chunk.done) return true;
      for (const event of parseEvents(Buffer.from(chunk.value).toString())) {
        this.#receive(event);
        if (this.#sometimes(0.005)) return true;
      }
    }
  }

  #receive(event: ReceivedEvent): void {
    const { id, code } = event;
    this.#cursor = code === 'cursor_expired' ? null : (id ?? this.#cursor);
    if (code === 'cursor_expired' || RETRYABLE.has(code ?? '')) return;
    const violation = code === undefined ? this.#checker!.receive(event) : `failed with ${JSON.stringify(event)}`;
    if (violation !== null) this.#options.failed(`watch: the watcher of ${this.#filter}: ${violation}`);
  }
}
