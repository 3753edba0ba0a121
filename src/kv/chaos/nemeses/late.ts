/**
 * Holds the messages between a node and the others for less than an election timeout, while writes with a short timeout
 * go through that node. The leaders keep their roles, so they are still able to apply what arrives late.
 */
import { bothWays, toward } from '../network/links.ts';
import { sleep } from '../support/sleep.ts';
import { gatherLeaders, readAll, sampleKeys } from './aim.ts';
import type { FaultContext, Nemesis } from './nemesis.ts';

const TIMEOUT_MS = 200;
/** Lets the held messages arrive, and the leaders apply them. */
const ARRIVAL_MS = 300;

/** Chooses a victim that forwards all its writes to one other node. */
async function prepare(context: FaultContext) {
  const { testbed, random, requests } = context;
  const [victim, other] = random.shuffle(testbed.ids) as [string, string];
  await gatherLeaders(context, other);
  const keys = sampleKeys(context);
  // The victim learns the new leaders.
  await Promise.all(keys.map((key) => requests.write(testbed.endpointOf(victim), key)));
  return { victim, other, keys };
}

const nemesis = (variant: 'requests' | 'replies', description: string): Nemesis => ({
  name: `late:${variant}`,
  description,
  needs: [],
  isAimed: true,
  workload: 'plain',
  async inject(context) {
    const { testbed, journal, requests } = context;
    const { victim, other, keys } = await prepare(context);
    const inbound = toward(victim, testbed.ids);
    const held = variant === 'replies' ? inbound : inbound.map(({ from, to }) => ({ from: to, to: from }));
    const beganMs = journal.now();
    await testbed.links.set(held, { cut: true });
    await Promise.all(keys.map((key) => requests.write(testbed.endpointOf(victim), key, TIMEOUT_MS)));
    // A write whose reply is held has been applied, so it must not have been reported as rejected.
    await readAll(context, other, keys);
    // A 504 may come before the timeout has passed.
    await sleep(TIMEOUT_MS);
    await Promise.all(keys.map((key) => requests.write(testbed.endpointOf(other), key)));
    return {
      what: `the ${variant} ${variant === 'requests' ? 'of' : 'to'} ${victim} held until its writes have timed out and been overwritten`,
      beganMs,
      holdMs: 0,
      settle: async () => void (await sleep(ARRIVAL_MS).then(() => readAll(context, other, keys))),
    };
  },
});

/** A node that took a broken connection for proof that its request had no effect would apply the write twice. */
const LOST_REPLIES: Nemesis = {
  name: 'late:never',
  description: 'forwarded writes are applied, but their connections break before the replies arrive',
  needs: ['shaped links'],
  isAimed: true,
  workload: 'plain',
  async inject(context) {
    const { testbed, journal, requests } = context;
    const { victim, other, keys } = await prepare(context);
    const beganMs = journal.now();
    await testbed.links.set(toward(victim, testbed.ids), { cut: true });
    const writes = Promise.all(keys.map((key) => requests.write(testbed.endpointOf(victim), key)));
    await sleep(ARRIVAL_MS);
    await testbed.links.set(bothWays([victim], testbed.ids), { reset: 1 });
    return {
      what: `the replies to ${victim} lost with their connections`,
      beganMs,
      holdMs: ARRIVAL_MS,
      settle: async () => void (await writes.then(() => readAll(context, other, keys))),
    };
  },
};

export const LATE_MESSAGES: readonly Nemesis[] = [
  LOST_REPLIES,
  nemesis('requests', 'forwarded writes reach their leaders after their timeout, and after newer writes'),
  nemesis('replies', 'forwarded writes are applied, but the replies come after their timeout'),
];
