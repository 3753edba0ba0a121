/**
 * Cuts off one node after another, each time the leader of all shards, while the previous one returns. Every election is
 * then between a replica that has all writes and one that lacks some, or has entries that were never committed.
 */
import { bothWays } from '../network/links.ts';
import { gatherLeaders, overwrite, readAll, sampleKeys, whenCanStop } from './aim.ts';
import { underLoad } from './load.ts';
import { type Nemesis, names } from './nemesis.ts';

const ELECTIONS = 4;

export const ROTATION: Nemesis = {
  name: 'partition:leaders',
  description: 'each new leader is cut off in turn, at the moment that its predecessor returns',
  needs: [],
  isAimed: true,
  workload: 'plain',
  async inject(context) {
    const { testbed, monitor, journal, random, signal } = context;
    const [leader, follower] = random.shuffle(testbed.ids) as [string, string];
    if (!(await whenCanStop(context, leader))) return null;
    await gatherLeaders(context, leader);
    const [keys, beganMs] = [sampleKeys(context), journal.now()];
    const victims: string[] = [];
    // The first victim is a follower, so that the first election has a log that is merely shorter.
    for (let next = [follower, leader]; victims.length <= ELECTIONS && next.length > 0 && !signal.aborted;) {
      const [victim, previous] = [next.shift()!, victims.at(-1)];
      const others = testbed.ids.filter((id) => id !== victim);
      victims.push(victim);
      await underLoad(context, async () => {
        await testbed.links.set(bothWays([victim], others), { cut: true });
        if (previous !== undefined) await testbed.links.set(bothWays([previous], others), { cut: false });
      });
      // The reads come first, because a write would hide the loss of the previous one.
      await readAll(context, random.pick(others), keys);
      await Promise.all(keys.map((key) => overwrite(context, victim, key)));
      await monitor.refresh();
      if (next.length === 0) next = monitor.leaders.filter((id) => id !== victim).slice(-1);
    }
    return { what: `${names(victims)} cut off in turn`, beganMs, holdMs: 0 };
  },
};
