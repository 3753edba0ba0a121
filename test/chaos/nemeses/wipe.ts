/**
 * Deletes a node's data directory or log. The node has forgotten its votes and is rejected until it is replaced, so it
 * is marked as lost.
 */
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import type { Nemesis } from './nemesis.js';

const nemesis = (variant: string, below: string, description: string): Nemesis => ({
  name: `wipe:${variant}`,
  description,
  needs: [],
  inject: async (testbed, random) => {
    const victim = testbed.targets.length === 0 ? null : random.pick(testbed.targets);
    if (victim === null || !testbed.markLost(victim)) return null;
    await testbed.kill(victim);
    const directory = join(testbed.dataDir(victim), below);
    // Keep the directory, which may be a mount point.
    for (const name of readdirSync(directory)) rmSync(join(directory, name), { recursive: true });
    return {
      what: `${variant === 'log' ? 'log' : 'disk'} of ${victim} wiped`,
      heal: async () => testbed.start(victim),
    };
  },
});

export const WIPES: readonly Nemesis[] = [
  nemesis('all', '', 'delete the data directory of a stopped node'),
  nemesis('log', 'log', 'delete the write-ahead log of a stopped node'),
];
