/**
 * Selects the build of LevelDB. The patched build verifies every block that it reads. The build that is published on
 * npm does not, but needs no compiler. Each reads the other's files. See docs/design/storage.md.
 */
import { existsSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { Level } from 'level';

export interface LevelBuild {
  readonly name: 'patched' | 'published';
  readonly Level: typeof Level;
  /** Why the patched build is not in use. */
  readonly reason?: string;
}

const load = createRequire(import.meta.url);
/** Written by `npm run build:leveldb`. */
const PATCHED = join(load.resolve('quorate/package.json'), '../dist/leveldb/level.cjs');

let selected: LevelBuild | undefined;

/**
 * Returns the build of this process: the one that `QUORATE_LEVELDB` names, or else the patched build if it loads.
 * @throws if the variable is invalid, or demands a patched build that does not load
 */
export function levelBuild(): LevelBuild {
  selected ??= select(process.env['QUORATE_LEVELDB'] || undefined);
  return selected;
}

function select(wanted: string | undefined): LevelBuild {
  if (wanted === 'published') return { name: 'published', Level, reason: 'QUORATE_LEVELDB is set to published' };
  if (wanted !== undefined && wanted !== 'patched') {
    throw new Error(`QUORATE_LEVELDB: must be patched or published, not ${JSON.stringify(wanted)}`);
  }
  try {
    return { name: 'patched', Level: (load(PATCHED) as { Level: typeof Level }).Level };
  } catch (error) {
    const reason = existsSync(PATCHED)
      ? `the patched LevelDB does not load on this system: ${(error as Error).message.split('\n')[0]}`
      : "the patched LevelDB has not been built; run 'npm run build:leveldb'";
    if (wanted === 'patched') throw new Error(`QUORATE_LEVELDB is set to patched, but ${reason}`);
    return { name: 'published', Level, reason };
  }
}
