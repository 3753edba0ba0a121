/** Kills one node, a majority or all nodes with SIGKILL, then restarts them. */
import type { SimRandom } from '../../../src/kv/chaos/support/random.js';
import { drawVictims, type Testbed } from '../testbed/testbed.js';
import { type Fault, type Nemesis, names } from './nemesis.js';

async function kill(testbed: Testbed, victims: readonly string[]): Promise<Fault | null> {
  if (victims.length === 0) return null;
  await Promise.all(victims.map((id) => testbed.kill(id)));
  return {
    what: `kill -9 ${names(victims)}`,
    heal: async () => {
      for (const id of victims) testbed.start(id);
    },
  };
}

const nemesis = (variant: string, description: string, count: (nodes: number) => number): Nemesis => ({
  name: `kill:${variant}`,
  description,
  needs: [],
  inject: (testbed: Testbed, random: SimRandom) =>
    kill(testbed, [...drawVictims(testbed, testbed.targets, random).slice(0, count(testbed.ids.length))].sort()),
});

export const KILLS: readonly Nemesis[] = [
  nemesis('one', 'kill -9 of one node, then its restart', () => 1),
  nemesis('several', 'kill -9 of a majority of the nodes', (nodes) => Math.floor(nodes / 2) + 1),
  nemesis('all', 'kill -9 of all nodes at once', (nodes) => nodes),
];
