/** Shifts one node's wall clock by seconds to months in either direction. */
import type { Nemesis } from './nemesis.js';

const OFFSETS_S = [-5_000_000, -3_600, -60, -2, 2, 60, 3_600, 5_000_000];

export const CLOCK: Nemesis = {
  name: 'clock',
  description: 'the wall clock of one node jumps (libfaketime)',
  needs: ['fake clocks'],
  inject: async ({ testbed, random }) => {
    const clocks = testbed.clocks!;
    const victim = random.pick(testbed.ids);
    const offsetSeconds = random.pick(OFFSETS_S);
    clocks.set(victim, offsetSeconds);
    return {
      what: `clock of ${victim} ${offsetSeconds < 0 ? 'back' : 'ahead'} by ${Math.abs(offsetSeconds)} s`,
      heal: async () => clocks.set(victim, 0),
    };
  },
};
