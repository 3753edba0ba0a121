/** Adds latency, packet loss and connection resets to links. */

import type { SeededRandom } from '../../../seeded-random.ts';
import { bothWays, type LinkConditions } from '../network/links.ts';
import type { Nemesis } from './nemesis.ts';

/** Slow links widen every race between clients, so they all send without a pause. */
const RUSH_MS = 2_500;

type Draw = (random: SeededRandom) => { readonly conditions: Partial<LinkConditions>; readonly what: string };

const slow: Draw = (random) => {
  const [delayMs, jitterMs] = [random.int(20, 300), random.int(0, 300)];
  return { conditions: { delayMs, jitterMs }, what: `${delayMs} ms delay, ${jitterMs} ms jitter` };
};

const lossy: Draw = (random) => {
  const loss = random.int(2, 20) / 100;
  const reset = random.chance(0.5) ? 0.01 : 0;
  return {
    conditions: { loss, reset },
    what: `${Math.round(loss * 100)}% lost${reset > 0 ? ', connections break' : ''}`,
  };
};

const nemesis = (name: string, description: string, draw: Draw): Nemesis => ({
  name,
  description,
  needs: ['shaped links'],
  inject: async ({ testbed, random, pace }) => {
    const { conditions, what } = draw(random);
    const victim = random.pick(testbed.ids);
    const all = random.chance(0.5);
    await testbed.links.set(bothWays(all ? testbed.ids : [victim], testbed.ids), conditions);
    pace.rush(RUSH_MS);
    return { what: `${name} links of ${all ? 'all nodes' : victim}: ${what}` };
  },
});

export const DEGRADED_LINKS: readonly Nemesis[] = [
  nemesis('slow', 'links with delay and jitter', slow),
  nemesis('lossy', 'links with packet loss and connection resets', lossy),
];
