/** Validates the Unix time at which a key is to expire, for the server, the client and imports alike. */
import { MAX_EXPIRES_AT_MS } from '../limits/cluster-limits.ts';

/**
 * Returns the rule that the time breaks, or null. Does not consult a clock: a retry must be as valid as the first
 * attempt, even if the time has passed meanwhile.
 */
export function expiryTimeFault(unixMs: number): string | null {
  if (!(Number.isInteger(unixMs) && unixMs >= 1 && unixMs <= MAX_EXPIRES_AT_MS)) {
    return `must be a Unix time in milliseconds, from 1 to ${MAX_EXPIRES_AT_MS}`;
  }
  // Any present date in seconds has ten digits. As milliseconds it lies in 1970, and the write would delete the key.
  return unixMs >= 1e9 && unixMs < 1e10 ? 'must be in milliseconds, but looks like seconds' : null;
}

/** Returns the earlier of two expiry times, of which 0 means never. */
export const earlierExpiry = (aMs: number, bMs: number): number => Math.min(aMs || bMs, bMs || aMs);
