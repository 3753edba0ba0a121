/** Cuts the power of one node or of all: their file systems lose whatever was not synced. */
import { drawVictims, type Nemesis, names } from './nemesis.js';

const nemesis = (variant: string, description: string, count: (nodes: number) => number): Nemesis => ({
  name: `power-cut:${variant}`,
  description,
  needs: ['small disks', 'power cuts'],
  isAimed: true,
  async inject(context) {
    const { testbed } = context;
    const disks = testbed.disks!;
    const victims = drawVictims(context, testbed.ids).slice(0, count(testbed.ids.length)).sort();
    // A running node would see the errors of its file system and react, which it cannot do in a real power cut.
    for (const id of victims) testbed.pause(id);
    for (const id of victims) disks.cutPower(testbed.dataDir(id));
    await Promise.all(victims.map((id) => testbed.kill(id)));
    for (const id of victims) disks.restorePower(testbed.dataDir(id));
    return {
      what: `power cut of ${names(victims)}`,
      heal: async () => {
        for (const id of victims) testbed.start(id);
      },
    };
  },
});

export const POWER_CUTS: readonly Nemesis[] = [
  nemesis('one', 'one node loses all writes that it has not synced', () => 1),
  nemesis('all', 'all nodes at once lose the writes that they have not synced', (nodes) => nodes),
];
