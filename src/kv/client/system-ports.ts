/** The client's injectable clock and randomness, with their default implementations. */

export interface ClientTimer {
  cancel(): void;
}

export interface ClientClock {
  /** Used for deadlines. */
  monotonicMs(): number;
  /** Used to detect that the host was suspended, and to convert `expiresAt` within a transaction. */
  wallMs(): number;
  after(delayMs: number, run: () => void): ClientTimer;
}

export interface ClientRandom {
  /** Returns a uniform number in [0, 1). */
  next(): number;
}

export const systemClock: ClientClock = {
  monotonicMs: () => performance.now(),
  wallMs: () => Date.now(),
  after(delayMs, run) {
    const timer = setTimeout(run, delayMs);
    return { cancel: () => clearTimeout(timer) };
  },
};

/** Used only for jitter. */
export const systemRandom: ClientRandom = { next: () => Math.random() };

const hex = (word: number): string => word.toString(16).padStart(8, '0');

/** Returns a source of IDs: 128 random bits in hex, from the system's secure generator unless `random` is given. */
export function idGenerator(random: ClientRandom | undefined): () => string {
  if (random !== undefined)
    return () => Array.from({ length: 4 }, () => hex(Math.floor(random.next() * 2 ** 32))).join('');
  // Filling the pool costs little more than drawing one ID.
  const pool = Buffer.alloc(4096);
  let offset = 0;
  return () => {
    if (offset === 0) offset = crypto.getRandomValues(pool).length;
    offset -= 16;
    return pool.toString('hex', offset, offset + 16);
  };
}
