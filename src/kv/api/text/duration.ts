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

const TYPED_PART = /(\d+) ?(ms|s|m|h|d) */gy;

/** Like `parseDuration`, but also takes several units, as people write them: `1h30m` or `1h 30m`. */
export function parseTypedDuration(text: string): number | null {
  const parts = [...text.trim().matchAll(TYPED_PART)];
  if (parts.map(([part]) => part).join('') !== text.trim()) return null;
  return parts.reduce((totalMs, [, count, unit]) => totalMs + Number(count) * UNIT_MS[unit!]!, 0) || null;
}

/** Below this count, rounding to one unit would be far off: 89 minutes are not `1h`. */
const MIN_COUNT_FOR_ONE_UNIT = 30;

/** Rounds a duration to one or two units, largest first. Returns no part for less than a second. */
export function roundedParts(durationMs: number): [count: number, unit: string][] {
  const [large, next] = Object.entries(UNIT_MS).filter(([unit, ms]) => unit !== 'ms' && durationMs >= ms);
  if (large === undefined) return [];
  const [smallUnit, smallMs] = next !== undefined && durationMs < MIN_COUNT_FOR_ONE_UNIT * large[1] ? next : large;
  const roundedMs = Math.round(durationMs / smallMs) * smallMs;
  const first: [number, string] = [Math.floor(roundedMs / large[1]), large[0]];
  const rest = (roundedMs % large[1]) / smallMs;
  return rest > 0 ? [first, [rest, smallUnit]] : [first];
}
