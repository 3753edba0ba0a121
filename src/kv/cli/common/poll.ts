/**
 * Waits for something that goes on by itself: asks where it is until it is over. Looking changes nothing, and a pause of those
 * who are asked (a leader is being chosen) ends nothing.
 */
import { setTimeout as sleep } from 'node:timers/promises';

const POLL_MS = 400;
/** So long nobody may answer before waiting ends. */
const SILENCE_MS_MAX = 60_000;
/** So long nothing may change before it is called stuck. */
const PATIENCE_MS = 30_000;

export interface PollOptions<T> {
  readonly fetch: () => Promise<T>;
  readonly isDone: (now: T) => boolean;
  readonly onUpdate: (now: T) => void;
  /** Where it is, as far as it can be told; with `stuck`. */
  readonly progressKey?: (now: T) => string;
  /** Nothing has changed for long: called once for each place. May throw to end the waiting. */
  readonly onStall?: (now: T) => void | Promise<void>;
  readonly stallMs?: number;
  /** In place of the first answer. */
  readonly initial?: T;
}

const isPassing = (error: unknown): boolean =>
  error instanceof Error && 'retryable' in error && error.retryable === true;

/** Resolves with the first state that is over. @throws what `ask` throws and no waiting helps against, and what `stuck` throws */
export async function poll<T>(options: PollOptions<T>): Promise<T> {
  const { fetch, isDone, onUpdate, progressKey: place = () => '', onStall = () => {}, stallMs = PATIENCE_MS } = options;
  let now = options.initial ?? (await fetch());
  let heardMs = performance.now();
  let since = { place: place(now), atMs: heardMs, told: false };
  for (;;) {
    onUpdate(now);
    if (isDone(now)) return now;
    if (place(now) !== since.place) since = { place: place(now), atMs: heardMs, told: false };
    if (!since.told && performance.now() - since.atMs >= stallMs) {
      since.told = true;
      await onStall(now);
    }
    await sleep(POLL_MS);
    try {
      now = await fetch();
      heardMs = performance.now();
    } catch (error) {
      if (!isPassing(error) || performance.now() - heardMs > SILENCE_MS_MAX) throw error;
    }
  }
}
