/** Checks that each fixed key appears exactly once in a complete scan, in byte order and with its value. */

const MAX_SHOWN = 3;

export interface Scan {
  readonly prefix: string;
  readonly items: readonly { readonly key: string; readonly value: string }[];
  readonly call: number;
  readonly return: number;
  /** A failed scan may omit keys, but those it returned must be correct. */
  readonly outcome: 'listed' | 'failed';
}

/**
 * Returns what is wrong with a scan, or null.
 * @param fixed the entries that were written before the first scan and never changed
 */
export function checkScan(scan: Scan, fixed: ReadonlyMap<string, string>): string | null {
  const problems = problemsOf(scan, fixed);
  if (problems.length === 0) return null;
  return `in a list, ${problems.slice(0, MAX_SHOWN).join('; ')}${problems.length > MAX_SHOWN ? `; ${problems.length - MAX_SHOWN} more` : ''}`;
}

function problemsOf({ items, outcome, prefix }: Scan, fixed: ReadonlyMap<string, string>): string[] {
  const problems: string[] = [];
  const times = new Map<string, number>();
  let before: Buffer | null = null;
  for (const { key, value } of items) {
    times.set(key, (times.get(key) ?? 0) + 1);
    const bytes = Buffer.from(key);
    if (before !== null && Buffer.compare(before, bytes) >= 0) problems.push(`${key} comes after ${before}`);
    before = bytes;
    if (!key.startsWith(prefix)) problems.push(`${key} is outside the prefix`);
    const expected = fixed.get(key);
    if (expected !== undefined && expected !== value) problems.push(`${key} holds ${value}, not ${expected}`);
  }
  for (const key of fixed.keys()) {
    const seen = times.get(key) ?? 0;
    if (seen > 1) problems.push(`${key} appears ${seen} times`);
    if (seen === 0 && outcome === 'listed') problems.push(`${key} does not appear`);
  }
  return problems;
}
