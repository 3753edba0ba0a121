/** The client's injectable clock and randomness, with their default implementations. */
import { randomBytes } from 'node:crypto';

export interface ClientClock {
  /** Used for deadlines. */
  monotonicMs(): number;
  /** Used only to detect that the host was suspended. */
  wallMs(): number;
  after(delayMs: number, run: () => void): void;
}

export interface ClientRandom {
  /** Returns a uniform number in [0, 1). */
  next(): number;
}

export const systemClock: ClientClock = {
  monotonicMs: () => performance.now(),
  wallMs: () => Date.now(),
  after: (delayMs, run) => setTimeout(run, delayMs),
};

/** Used only for jitter. */
export const systemRandom: ClientRandom = { next: () => Math.random() };

/** Returns 128 random bits in hex, from `node:crypto` unless `random` is given. */
export function newIdempotencyKey(random: ClientRandom | undefined): string {
  if (random === undefined) return randomBytes(16).toString('hex');
  let key = '';
  for (let word = 0; word < 4; word++) {
    key += Math.floor(random.next() * 0x1_0000_0000)
      .toString(16)
      .padStart(8, '0');
  }
  return key;
}
