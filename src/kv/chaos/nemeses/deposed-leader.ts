/**
 * Asks a leader for data after another node has taken over, and before it can know that. A leader that answers a read
 * without confirming its majority then returns an old value. A random partition hardly ever shows this, because the old
 * leader steps down before a new one is elected.
 */
import { sleep } from '../support/sleep.ts';
import { freeze, overwrite, readAll, sampleKeys } from './aim.ts';
import { underLoad } from './load.ts';
import type { Nemesis } from './nemesis.ts';

/** Lets the reads reach the socket buffers of the paused node. */
const QUEUE_MS = 50;
/** How long the resumed node stays cut off. A wrong answer comes within milliseconds. */
const HOLD_MS = 700;

export const DEPOSED_LEADER: Nemesis = {
  name: 'deposed-leader',
  description: 'pause a leader, write through its successor, and read from it the moment that it resumes',
  needs: [],
  isAimed: true,
  workload: 'plain',
  async inject(context) {
    const { testbed, monitor, journal, random, requests } = context;
    await monitor.refresh();
    const shard = random.pick(monitor.shards).id;
    const victim = monitor.leaderOf(shard);
    if (victim === null || requests.keys.length === 0) return null;
    // The other shards are included, because a follower must not answer from its old state either.
    const keys = sampleKeys(context);
    await readAll(context, victim, keys);
    const beganMs = journal.now();
    await underLoad(context, () => freeze(context, victim));
    await Promise.all(keys.map((key) => overwrite(context, victim, key)));
    // These are the first thing that the node sees. The real build answers them only after the heal, if at all.
    void readAll(context, victim, keys);
    await sleep(QUEUE_MS);
    testbed.resume(victim);
    context.pace.rush(HOLD_MS);
    // Nor may it acknowledge a write.
    for (const key of keys) void requests.write(testbed.endpointOf(victim), key);
    return {
      what: `${victim}, the leader of ${shard}, paused, replaced, and then sent reads and writes`,
      beganMs,
      holdMs: HOLD_MS,
    };
  },
};
