/**
 * Holds the messages between a node and the others for less than an election timeout, while writes with a short timeout
 * go through that node. The leaders keep their roles, so they are still able to apply what arrives late.
 */
import { sleep } from '../support/sleep.js';
import { gatherLeaders, readAll, sampleKeys } from './aim.js';
import type { Nemesis } from './nemesis.js';

const TIMEOUT_MS = 200;
/** Lets the held messages arrive, and the leaders apply them. */
const ARRIVAL_MS = 300;

const nemesis = (variant: 'requests' | 'replies', description: string): Nemesis => ({
  name: `late:${variant}`,
  description,
  needs: [],
  isAimed: true,
  workload: 'plain',
  async inject(context) {
    const { testbed, journal, random, requests } = context;
    const [victim, other] = random.shuffle(testbed.ids) as [string, string];
    await gatherLeaders(context, other);
    const keys = sampleKeys(context);
    const held = testbed.ids
      .filter((id) => id !== victim)
      .map((id) => (variant === 'requests' ? { from: victim, to: id } : { from: id, to: victim }));
    // The victim learns the new leaders.
    await Promise.all(keys.map((key) => requests.write(testbed.endpointOf(victim), key)));
    const beganMs = journal.now();
    await testbed.links.set(held, { cut: true });
    await Promise.all(keys.map((key) => requests.write(testbed.endpointOf(victim), key, TIMEOUT_MS)));
    // A write whose reply is held has been applied, so it must not have been reported as rejected.
    await readAll(context, other, keys);
    // A 504 may come before the timeout has passed.
    await sleep(TIMEOUT_MS);
    await Promise.all(keys.map((key) => requests.write(testbed.endpointOf(other), key)));
    return {
      what: `the ${variant} of ${victim} held until its writes have timed out and been overwritten`,
      beganMs,
      holdMs: 0,
      heal: () => testbed.links.heal(),
      settle: async () => void (await sleep(ARRIVAL_MS).then(() => readAll(context, other, keys))),
    };
  },
});

export const LATE_MESSAGES: readonly Nemesis[] = [
  nemesis('requests', 'forwarded writes reach their leaders after their timeout, and after newer writes'),
  nemesis('replies', 'forwarded writes are applied, but the replies come after their timeout'),
];
