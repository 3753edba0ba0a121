/** Fills one node's disk, then frees the space. */
import type { Nemesis } from './nemesis.ts';

export const DISK_FULL: Nemesis = {
  name: 'disk-full',
  description: 'fill the file system of one node',
  needs: ['small disks'],
  async inject({ testbed, monitor, random }) {
    const disks = testbed.disks!;
    // A new node that cannot write its first files refuses to start, which would count as a crash.
    const joined = testbed.ids.filter((id) => monitor.view?.nodes.some((node) => node.id === id));
    if (joined.length === 0) return null;
    const victim = random.pick(joined);
    const directory = testbed.dataDir(victim);
    // The fault may be over before a poll shows it.
    monitor.noteShortOfSpace();
    disks.fill(directory);
    return { what: `disk of ${victim} full`, heal: async () => disks.free(directory) };
  },
};
