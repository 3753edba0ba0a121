/** Pauses processes with SIGSTOP and resumes them with SIGCONT. */
import { drawVictims, type Nemesis, names } from './nemesis.ts';

const nemesis = (variant: string, description: string, share: (nodes: number) => number): Nemesis => ({
  name: `stop:${variant}`,
  description,
  needs: [],
  inject: async (context) => {
    const { testbed } = context;
    const victims = drawVictims(context, testbed.ids).slice(0, share(testbed.ids.length)).sort();
    for (const id of victims) testbed.pause(id);
    return {
      what: `SIGSTOP ${names(victims)}`,
      heal: async () => {
        for (const id of victims) testbed.resume(id);
      },
    };
  },
});

export const STOPS: readonly Nemesis[] = [
  nemesis('one', 'SIGSTOP of one node, then SIGCONT', () => 1),
  nemesis('several', 'SIGSTOP of a majority of the nodes', (nodes) => Math.floor(nodes / 2) + 1),
];
