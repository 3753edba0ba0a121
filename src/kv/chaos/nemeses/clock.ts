/** Shifts wall clocks far ahead, and then back past the right time. Neither may shorten a TTL or a lease. */
import { sleep } from '../support/sleep.ts';
import { drawVictims, type Nemesis, names } from './nemesis.ts';

/** The longer offset exceeds every TTL of the workloads. A node may treat a small jump differently from a large one. */
const OFFSETS_S = [[2, 5, 60], [5_000_000], [-2, -60, -3_600, -5_000_000]];
/** The nodes compare their clocks once a second. */
const STEP_MS = 1_300;

const nemesis = (variant: string, description: string, count: (nodes: number) => number): Nemesis => ({
  name: `clock:${variant}`,
  description,
  needs: ['fake clocks'],
  // If all nodes restarted while most clocks are ahead, the jump would count as downtime.
  isAimed: true,
  async inject(context) {
    const { testbed, random } = context;
    const victims = drawVictims(context, testbed.ids).slice(0, count(testbed.ids.length)).sort();
    const shift = async (offsetSeconds: number): Promise<void> => {
      for (const id of victims) testbed.clocks!.set(id, offsetSeconds);
      await sleep(STEP_MS, context.signal);
    };
    const offsets = OFFSETS_S.map((choices) => random.pick(choices));
    for (const offset of offsets) await shift(offset);
    const what = `clock of ${names(victims)} shifted by ${offsets.join(' s, then ')} s`;
    return { what, holdMs: 0, heal: () => shift(0) };
  },
});

export const CLOCKS: readonly Nemesis[] = [
  nemesis('one', 'the wall clock of one node jumps ahead and back (libfaketime)', () => 1),
  nemesis('all', 'the same on all nodes at once', (nodes) => nodes),
];
