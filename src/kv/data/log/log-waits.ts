/**
 * Holds the requests that wait for entries on this node. Those of one log share a watch on its entries, so an idle log
 * costs nothing, and an append is read once for all of them. Each request counts against the limits on watches.
 */
import type { Clock, Timer } from '../../../raft/index.ts';
import { entryKey, positionOf } from '../../api/data/log-keys.ts';
import type { ApiError, RequestContext, WatchEvent, WatchStream } from '../../api/index.ts';
import { UNLIMITED } from '../../api/limits/allowance.ts';
import { fail, ok, type Result } from '../../api/result.ts';
import { lockName } from '../../storage/store/index.ts';
import type { WatchService } from '../watch/watch-service.ts';
import type { Entry } from './log-lists.ts';

/** How often the requests are checked for cancellation. One timer serves all of them. */
const POLL_MS = 250;
/** A watch stays open for this long after its last request, because a follower sends its next request soon. */
const LINGER_MS = 2_000;
const START_TIMEOUT_MS = 5_000;
/** Bounds the watches that no request waits for, and which so count against no limit. */
const MAX_LINGERING = 1_000;

const CANCELLED = fail(
  'unavailable',
  'the wait was cancelled, perhaps because this node is stopping; repeat the request',
);
const INTERRUPTED: ApiError = { code: 'unavailable', detail: 'the wait was interrupted; repeat the request' };

/** The entries that have arrived, in order. If there are none, the log must be read again. */
type Outcome = Result<readonly Entry[] | 'expired'>;

interface Wait {
  readonly after: bigint;
  readonly isCancelled: RequestContext['isCancelled'];
  finish(outcome: Outcome): void;
}

interface AwaitedLog {
  readonly name: Buffer;
  readonly waits: Set<Wait>;
  stream: WatchStream | null;
  /** Changes when the watch starts, and whenever it brings entries. */
  mark: object;
  idleSinceMs: number;
}

export interface LogWaitsOptions {
  readonly clock: Clock;
  readonly watches: Pick<WatchService, 'watchShared' | 'admit'>;
  readonly failed: (error: unknown) => void;
}

export class LogWaits {
  readonly #options: LogWaitsOptions;
  readonly #logs = new Map<string, AwaitedLog>();
  #size = 0;
  #timer: Timer | null = null;

  constructor(options: LogWaitsOptions) {
    this.#options = options;
  }

  /** Call before reading the log, and pass the result to `wait`. It reveals the entries that arrive in between. */
  mark(log: Buffer): object | undefined {
    return this.#logs.get(lockName(log))?.mark;
  }

  /** Waits for an entry beyond the position `after`, until the monotonic time `untilMs`. */
  async wait(name: Buffer, mark: object | undefined, after: bigint, untilMs: number, context: RequestContext) {
    const { clock, watches } = this.#options;
    const { promise, resolve } = Promise.withResolvers<Outcome>();
    const place = watches.admit(context.allowance ?? UNLIMITED, (error) => resolve({ ok: false, error }));
    if (!place.ok) return place;
    const log = this.#logs.get(lockName(name)) ?? this.#open(name);
    if (log.stream !== null && log.mark !== mark) resolve(ok([]));
    const wait = { after, isCancelled: context.isCancelled, finish: resolve };
    const timer = clock.after(Math.max(1, Math.ceil(untilMs - clock.monotonicMs())), () => resolve(ok('expired')));
    log.waits.add(wait);
    this.#size++;
    const outcome = await promise;
    this.#size--;
    log.waits.delete(wait);
    log.idleSinceMs = clock.monotonicMs();
    timer.cancel();
    place.value.release();
    if (log.waits.size === 0 && this.#logs.size > this.#size + MAX_LINGERING) this.#close(log, INTERRUPTED);
    return outcome;
  }

  close(): void {
    for (const log of this.#logs.values()) this.#close(log, INTERRUPTED);
  }

  #open(name: Buffer): AwaitedLog {
    const { clock, failed } = this.#options;
    const log: AwaitedLog = { name, waits: new Set(), stream: null, mark: {}, idleSinceMs: clock.monotonicMs() };
    this.#logs.set(lockName(name), log);
    this.#timer ??= clock.after(POLL_MS, this.#poll);
    this.#watch(log).then(
      (error) => this.#close(log, error),
      (error: unknown) => {
        failed(error);
        this.#close(log, INTERRUPTED);
      },
    );
    return log;
  }

  #close(log: AwaitedLog, error: ApiError): void {
    if (this.#isOpen(log)) this.#logs.delete(lockName(log.name));
    log.stream?.close();
    for (const wait of log.waits) wait.finish({ ok: false, error });
    if (this.#logs.size > 0) return;
    this.#timer?.cancel();
    this.#timer = null;
  }

  #isOpen(log: AwaitedLog): boolean {
    return this.#logs.get(lockName(log.name)) === log;
  }

  readonly #poll = (): void => {
    const { clock } = this.#options;
    this.#timer = clock.after(POLL_MS, this.#poll);
    const lingeredMs = clock.monotonicMs() - LINGER_MS;
    for (const log of this.#logs.values()) {
      if (log.waits.size === 0 && log.idleSinceMs <= lingeredMs) this.#close(log, INTERRUPTED);
      for (const wait of log.waits) if (wait.isCancelled?.()) wait.finish(CANCELLED);
    }
  };

  /** Passes new entries to the waiting requests, and resolves to the reason why the watch has ended. */
  async #watch(log: AwaitedLog): Promise<ApiError> {
    let events: WatchEvent[] = [];
    // The stream carries text, so the events are collected here, and it only signals that there are some.
    const encode = (event: WatchEvent): string => (events.push(event) === 1 ? '.' : '');
    // Every position begins with a zero, because 64 bits have only 19 digits.
    const bytes = entryKey(log.name, 0n).subarray(0, log.name.length + 2);
    const request = {
      filter: { kind: 'prefix', bytes },
      cursor: null,
      initial: false,
      omitsProgress: true,
      encode,
    } as const;
    const opened = await this.#options.watches.watchShared(request, START_TIMEOUT_MS);
    if (!opened.ok) return opened.error;
    log.stream = opened.value;
    this.#deliver(log, null);
    while (this.#isOpen(log) && (await opened.value.next()) !== null) {
      const taken = events;
      events = [];
      const entries = taken.flatMap((event) => {
        const position = event.kind === 'put' ? positionOf(log.name, event.item.key) : null;
        return event.kind === 'put' && position !== null ? { ...event, position } : [];
      });
      if (entries.length > 0) this.#deliver(log, entries);
      const end = taken.at(-1);
      // The reader has no watch cursor that could expire, so for it that is only an interruption.
      if (end?.kind === 'error') return end.error.code === 'cursor_expired' ? INTERRUPTED : end.error;
    }
    return INTERRUPTED;
  }

  /** @param entries null if the watch has just started, and may have missed some */
  #deliver(log: AwaitedLog, entries: readonly (Entry & { readonly valueOmitted: boolean })[] | null): void {
    log.mark = {};
    for (const wait of log.waits) {
      // The watch can lag behind a request's read, and bring entries that the request has already passed.
      const newer = entries?.filter(({ position }) => position > wait.after);
      if (newer?.length === 0) continue;
      const isUsable = newer?.every((entry, i) => !entry.valueOmitted && entry.position === wait.after + BigInt(i + 1));
      wait.finish(ok(isUsable ? newer! : []));
    }
  }
}
