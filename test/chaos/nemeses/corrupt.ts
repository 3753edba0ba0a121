/** Corrupts a file of a stopped node. Its log may become unreadable, so the node is marked as lost. */
import { closeSync, existsSync, fstatSync, openSync, readdirSync, readSync, statSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import type { SimRandom } from '../../../src/kv/chaos/support/random.js';
import type { Nemesis } from './nemesis.js';

const FLIPS = 16;

function filesBelow(directory: string): string[] {
  if (!existsSync(directory)) return [];
  return readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name))
    .filter((path) => statSync(path).size > 0)
    .sort();
}

/** Flips bytes in the first three quarters only: corruption at the end of a log looks like a torn write. */
function flipBytes(file: string, random: SimRandom, flips = FLIPS): number {
  const handle = openSync(file, 'r+');
  try {
    const size = Math.floor(fstatSync(handle).size * 0.75);
    const byte = Buffer.alloc(1);
    const places = new Set(Array.from({ length: Math.min(flips, size) }, () => random.int(0, size - 1)));
    for (const at of places) {
      readSync(handle, byte, 0, 1, at);
      byte[0] = byte[0]! ^ 0xff;
      writeSync(handle, byte, 0, 1, at);
    }
    return places.size;
  } finally {
    closeSync(handle);
  }
}

const nemesis = (variant: string, directory: string, pattern: RegExp, description: string): Nemesis => ({
  name: `corrupt:${variant}`,
  description,
  needs: [],
  inject: async (testbed, random) => {
    const victim = testbed.targets.length === 0 ? null : random.pick(testbed.targets);
    if (victim === null || !testbed.markLost(victim)) return null;
    await testbed.kill(victim);
    const root = join(testbed.dataDir(victim), directory);
    const files = filesBelow(root).filter((path) => pattern.test(path));
    const heal = async (): Promise<void> => testbed.start(victim);
    // A joining or leaving node may have no replicas.
    if (files.length === 0) return { what: `kill -9 ${victim} (no files to corrupt)`, heal };
    const file = random.pick(files);
    const flipped = flipBytes(file, random);
    return {
      what: `${flipped} bytes of ${file.slice(testbed.dataDir(victim).length + 1)} on ${victim} flipped`,
      heal,
    };
  },
});

export const CORRUPTIONS: readonly Nemesis[] = [
  nemesis('log', 'log', /\.wal$/, 'flip bytes in the write-ahead log of a stopped node'),
  nemesis('state', 'state', /\.ldb$|MANIFEST|\.log$/, 'flip bytes in a LevelDB file of a stopped node'),
];
