/** Waits for a steady state. A new process is slow until V8 has compiled the code of the load, which takes a while. */
import { IS_TINY } from './tiny.ts';

/** Rounds are averaged over at least this long. */
const WINDOW_MS = 5_000;
/** So many windows in a row must bring nothing new, because a slow rise would pass within one. */
const LEVEL_WINDOWS = 2;
const TOLERANCE = 0.03;
const MAX_WARM_UP_MS = 120_000;

/** True if the last windows lie within the range of all before them. That suits rates and costs, and allows for noise. */
function isLevel(windows: readonly number[]): boolean {
  const earlier = windows.slice(0, -LEVEL_WINDOWS);
  const [min, max] = [(1 - TOLERANCE) * Math.min(...earlier), (1 + TOLERANCE) * Math.max(...earlier)];
  return windows.slice(-LEVEL_WINDOWS).every((figure) => figure >= min && figure <= max);
}

/**
 * Repeats `round` until its figures are level, or with `--tiny` once. Gives up with a warning after two minutes.
 * @param round runs the load that will be measured, and returns its rate or its cost, or those of several systems
 */
export async function warmUp(round: () => Promise<number | readonly number[]>): Promise<void> {
  if (IS_TINY) return void (await round());
  const windowsByFigure: number[][] = [];
  for (const startMs = performance.now(); performance.now() - startMs < MAX_WARM_UP_MS;) {
    const rounds: number[][] = [];
    for (const endMs = performance.now() + WINDOW_MS; performance.now() < endMs;) rounds.push([await round()].flat());
    for (const i of rounds[0]!.keys()) {
      windowsByFigure[i] ??= [];
      windowsByFigure[i].push(rounds.reduce((sum, figures) => sum + figures[i]!, 0) / rounds.length);
    }
    if (windowsByFigure.every(isLevel)) return;
  }
  console.error(`warning: the figures are still changing after a warm-up of ${MAX_WARM_UP_MS / 1000} s`);
}
