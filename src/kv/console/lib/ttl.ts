/** Converts between a time to live and the text that a person reads and types. */
import { MAX_DURATION_MS } from '../../api/limits/cluster-limits.ts';
import { formatDuration, parseTypedDuration, roundedParts } from '../../api/text/duration.ts';

/** Rounds to at most two units, such as `7d` or `1h30m`, and to at least a second. */
export const ttlText = (ttlMs: number): string => roundedParts(Math.max(1_000, ttlMs)).flat().join('');

/**
 * Returns the API's form of a typed duration, or undefined for an empty field.
 * @throws Error with a message for the user
 */
export function parseTtl(text: string): string | undefined {
  if (text.trim() === '') return undefined;
  const ttlMs = parseTypedDuration(text);
  if (ttlMs === null) {
    throw new Error(
      'A duration is a whole number with a unit (ms, s, m, h or d), or several, such as 1h30m, above zero.',
    );
  }
  if (ttlMs > MAX_DURATION_MS) throw new Error(`A duration can be at most ${formatDuration(MAX_DURATION_MS)}.`);
  return formatDuration(ttlMs);
}
