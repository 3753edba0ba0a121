/** Cuts the power of one node or of all: their file systems lose whatever was not synced. */
import { sleep } from '../support/sleep.ts';
import type { Testbed } from '../testbed/testbed.ts';
import { whenCanStop } from './aim.ts';
import { kill } from './kill.ts';
import { underLoad } from './load.ts';
import { drawVictims, type Fault, type FaultContext, type Nemesis, names } from './nemesis.ts';

const MAX_SHARDS_TO_SPLIT = 3;
const MAX_RESHARD_DELAY_MS = 800;

/** Stops the nodes before it returns its promise. */
async function cutPower(testbed: Testbed, victims: readonly string[]): Promise<Fault> {
  const disks = testbed.disks!;
  // A running node would see the errors of its file system and react, which it cannot do in a real power cut.
  for (const id of victims) testbed.pause(id);
  for (const id of victims) disks.cutPower(testbed.dataDir(id));
  const killed = await kill(testbed, victims);
  for (const id of victims) disks.restorePower(testbed.dataDir(id));
  return { ...killed, what: `power cut of ${names(victims)}` };
}

/** Cuts the power of the nodes if their disks allow it, and otherwise kills them. A power cut shows all that a kill does. */
export const crash = ({ testbed }: Pick<FaultContext, 'testbed'>, victims: readonly string[]): Promise<Fault> =>
  testbed.disks?.kind === 'ext4' ? cutPower(testbed, victims) : kill(testbed, victims);

const nemesis = (variant: string, description: string, count: (nodes: number) => number): Nemesis => ({
  name: `power-cut:${variant}`,
  description,
  needs: ['small disks', 'ext4 disks'],
  isAimed: true,
  async inject(context) {
    const { testbed, journal } = context;
    const victims = drawVictims(context, testbed.ids).slice(0, count(testbed.ids.length)).sort();
    const isTolerated = victims.length === 1 && (await whenCanStop(context, victims[0]!));
    return underLoad(context, async () => ({
      beganMs: journal.now(),
      isTolerated,
      ...(await cutPower(testbed, victims)),
    }));
  },
});

/** A split creates a database on each node, and a merge deletes one. Each takes several steps that must survive a cut. */
const DURING_RESHARD: Nemesis = {
  name: 'power-cut:reshard',
  description: 'all nodes lose their power just after the start of a split or a merge',
  needs: ['small disks', 'ext4 disks'],
  isAimed: true,
  async inject(context) {
    const { testbed, monitor, journal, random, plans, signal } = context;
    await monitor.refresh();
    const { length } = monitor.shards;
    if (!(await plans.reshard(length + (length > MAX_SHARDS_TO_SPLIT ? -1 : 1), { fast: true }))) return null;
    const beganMs = journal.now() + random.between(0, MAX_RESHARD_DELAY_MS);
    context.pace.rush(beganMs - journal.now());
    await sleep(beganMs - journal.now());
    const fault = await cutPower(testbed, testbed.ids);
    return {
      ...fault,
      what: `${fault.what} during a reshard`,
      beganMs,
      holdMs: 0,
      settle: () => plans.whenEnded(signal),
    };
  },
};

export const POWER_CUTS: readonly Nemesis[] = [
  DURING_RESHARD,
  nemesis('one', 'one node loses all writes that it has not synced', () => 1),
  nemesis('all', 'all nodes at once lose the writes that they have not synced', (nodes) => nodes),
];
