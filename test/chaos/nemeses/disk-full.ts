/** Fills one node's disk, then frees the space. */
import type { Nemesis } from './nemesis.js';

export const DISK_FULL: Nemesis = {
  name: 'disk-full',
  description: 'fill the data directory (a small tmpfs) of one node',
  needs: ['small disks'],
  inject: async (testbed, random) => {
    const { disks } = testbed;
    if (disks === null || testbed.targets.length === 0) return null;
    const victim = random.pick(testbed.targets);
    const directory = testbed.dataDir(victim);
    testbed.markFull(victim, true);
    disks.fill(directory);
    return {
      what: `disk of ${victim} full`,
      heal: async () => {
        disks.free(directory);
        testbed.markFull(victim, false);
      },
    };
  },
};
