/** Durations as the API writes them, in the largest unit that says them whole: `10m`, not `600s`. */
const UNITS: readonly (readonly [unit: string, lengthMs: number])[] = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['m', 60_000],
  ['s', 1_000],
];

export function durationText(durationMs: number): string {
  const [unit, lengthMs] = UNITS.find(([, length]) => durationMs > 0 && durationMs % length === 0) ?? ['ms', 1];
  return `${durationMs / lengthMs}${unit}`;
}
