/** Polls a server-side operation until it finishes. Tolerates temporary failures such as a leader election. */
import { setTimeout as sleep } from 'node:timers/promises';

const POLL_MS = 400;
/** Polling fails once retryable errors have lasted this long. */
const MAX_OUTAGE_MS = 60_000;
const STALL_MS_DEFAULT = 30_000;

interface PollOptions<T> {
  readonly fetch: () => Promise<T>;
  /** Replaces the first fetch. */
  readonly initial?: T;
  readonly isDone: (state: T) => boolean;
  readonly onUpdate?: (state: T) => void;
  /** The operation counts as stalled when this key has not changed for `stallMs`. */
  readonly progressKey?: (state: T) => string;
  /** Called once per stall. May throw to stop polling. */
  readonly onStall?: (state: T) => void | Promise<void>;
  readonly stallMs?: number;
}

const isRetryable = (error: unknown): boolean =>
  error instanceof Error && 'retryable' in error && error.retryable === true;

/** Resolves with the first state for which `isDone` is true. Rethrows errors that are not retryable. */
export async function poll<T>(options: PollOptions<T>): Promise<T> {
  const { fetch, isDone, onUpdate, progressKey = () => '', onStall, stallMs = STALL_MS_DEFAULT } = options;
  let state = options.initial ?? (await fetch());
  let fetchedMs = performance.now();
  let progress = { key: progressKey(state), atMs: fetchedMs, reported: false };
  for (;;) {
    onUpdate?.(state);
    if (isDone(state)) return state;
    const key = progressKey(state);
    if (key !== progress.key) progress = { key, atMs: fetchedMs, reported: false };
    if (!progress.reported && performance.now() - progress.atMs >= stallMs) {
      progress.reported = true;
      await onStall?.(state);
    }
    await sleep(POLL_MS);
    try {
      state = await fetch();
      fetchedMs = performance.now();
    } catch (error) {
      if (!isRetryable(error) || performance.now() - fetchedMs > MAX_OUTAGE_MS) throw error;
    }
  }
}
