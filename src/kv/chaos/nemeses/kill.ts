/** Kills one node, a majority or all nodes with SIGKILL, then restarts them. */
import type { Testbed } from '../testbed/testbed.ts';
import { drawVictims, type Fault, type Nemesis, names } from './nemesis.ts';

/** Sends the signals before it returns its promise. */
export async function kill(testbed: Testbed, victims: readonly string[]): Promise<Fault> {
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
  inject(context) {
    const { ids } = context.testbed;
    return kill(context.testbed, drawVictims(context, ids).slice(0, count(ids.length)).sort());
  },
});

export const KILLS: readonly Nemesis[] = [
  nemesis('one', 'kill -9 of one node, then its restart', () => 1),
  nemesis('several', 'kill -9 of a majority of the nodes', (nodes) => Math.floor(nodes / 2) + 1),
  // It has every replica compared with its promises.
  { ...nemesis('all', 'kill -9 of all nodes at once', (nodes) => nodes), isFirst: true },
];
