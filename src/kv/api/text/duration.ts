/** Parses and formats the API's durations: a positive integer followed by `ms`, `s`, `m`, `h` or `d`. */
export const DURATION_PATTERN = /^([1-9][0-9]*)(ms|s|m|h|d)$/;
export const DURATION_RULE = 'must be a positive integer with ms, s, m, h or d, such as 500ms or 8s';

/** Largest first. */
export const UNIT_MS: Readonly<Record<string, number>> = { d: 86_400_000, h: 3_600_000, m: 60_000, s: 1_000, ms: 1 };

/** Returns milliseconds, null if `text` is malformed, or `Infinity` if the result is not a safe integer. */
export function parseDuration(text: string): number | null {
  const match = DURATION_PATTERN.exec(text);
  if (match === null) return null;
  const durationMs = Number(match[1]) * UNIT_MS[match[2]!]!;
  return Number.isSafeInteger(durationMs) ? durationMs : Number.POSITIVE_INFINITY;
}

/** Formats a duration in the largest unit that divides it: `10m`, not `600s`. */
export function formatDuration(durationMs: number): string {
  const [unit, unitMs] = Object.entries(UNIT_MS).find(([, ms]) => durationMs > 0 && durationMs % ms === 0) ?? ['ms', 1];
  return `${durationMs / unitMs}${unit}`;
}

/** Like `formatDuration`, but writes one day as `24h`, as is usual for a schedule. */
export const formatInterval = (durationMs: number): string => formatDuration(durationMs).replace(/^1d$/, '24h');
