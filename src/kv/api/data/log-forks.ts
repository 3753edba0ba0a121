/**
 * The ancestry of a log's entries. The first append after a restore, a failover or an import is a fork, because the
 * original may have used that position too. Every later stamp names the fork by the cursor of that entry.
 *
 *   forks := (":" position "-" time_ms)*    -- the oldest first
 */

/** The text must fit into the 255 bytes that a record's header has for it. */
const MAX_FORKS = 6;
export const FORKS_PATTERN = `(?::\\d{1,19}-\\d{1,15}){0,${MAX_FORKS}}`;

const listOf = (forks: string): string[] => forks.split(':').slice(1);

/** Drops the oldest fork if there are too many. */
export const withFork = (forks: string, position: bigint, timeMs: number): string =>
  `:${[...listOf(forks), `${position}-${timeMs}`].slice(-MAX_FORKS).join(':')}`;

/** Returns the last fork up to the position, '' if there is none, and null if it may have been dropped. */
function forkAt(forks: string, position: bigint): string | null {
  const list = listOf(forks);
  const found = list.findLast((fork) => BigInt(fork.slice(0, fork.indexOf('-'))) <= position);
  return found ?? (list.length < MAX_FORKS ? '' : null);
}

/** True if two records of a log are known to descend from the same entry at this position. */
export function shareHistory(a: string, b: string, position: bigint): boolean {
  const fork = forkAt(a, position);
  return fork !== null && fork === forkAt(b, position);
}
