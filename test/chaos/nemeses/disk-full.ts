/** Fills one node's disk, then frees the space. */
import type { Nemesis } from './nemesis.js';

export const DISK_FULL: Nemesis = {
  name: 'disk-full',
  describe: 'fill the data directory (a small tmpfs) of one node',
  needs: ['small disks'],
  inject: async (site, random) => {
    const { disks } = site;
    if (disks === null || site.targets.length === 0) return null;
    const victim = random.pick(site.targets);
    const directory = site.dataDir(victim);
    // The node may exit when it cannot write. Healing restarts it, as a supervisor would.
    site.tolerateEnd(victim, true);
    disks.fill(directory);
    return {
      what: `disk of ${victim} full`,
      heal: async () => {
        disks.free(directory);
        site.tolerateEnd(victim, false);
        site.start(victim);
      },
    };
  },
};
