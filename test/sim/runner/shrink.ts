/**
 * Minimizes a failing seed: removes one fault at a time while the run still fails (delta debugging, Zeller 2002), then
 * halves its duration.
 */
import type { Fault } from '../faults/catalog.ts';

export interface Attempt {
  readonly faults: readonly Fault[];
  readonly seconds: number;
}

export interface Shrunk extends Attempt {
  readonly violation: string;
  readonly runs: number;
}

/** Runs an attempt and returns its violation, or null. */
export type RunAttempt = (attempt: Attempt) => Promise<string | null>;

const SHORTEST_S = 5;

/** Returns null if the seed does not fail with all of its faults. */
export async function shrink(all: Attempt, run: RunAttempt): Promise<Shrunk | null> {
  let runs = 0;
  const tried = (attempt: Attempt): Promise<string | null> => {
    runs++;
    return run(attempt);
  };
  let violation = await tried(all);
  if (violation === null) return null;
  let best = all;
  for (const fault of all.faults) {
    const fewer = { ...best, faults: best.faults.filter((each) => each !== fault) };
    if (fewer.faults.length === 0) continue;
    const still = await tried(fewer);
    if (still === null) continue;
    best = fewer;
    violation = still;
  }
  for (let seconds = best.seconds / 2; seconds >= SHORTEST_S; seconds /= 2) {
    const still = await tried({ ...best, seconds });
    if (still === null) break;
    best = { ...best, seconds };
    violation = still;
  }
  return { ...best, violation, runs };
}
