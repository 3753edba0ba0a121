/** Exponential backoff with jitter. */
import type { ClientRandom } from '../system-ports.ts';

const BACKOFF_MS = { first: 20, max: 1_000 } as const;

export function backoffMs(failures: number, random: ClientRandom): number {
  return Math.min(BACKOFF_MS.max, BACKOFF_MS.first * 2 ** failures) * (0.5 + 0.5 * random.next());
}
