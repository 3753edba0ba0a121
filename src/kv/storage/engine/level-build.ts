/**
 * Selects the build of LevelDB. The patched build verifies every block that it reads. The build that is published on
 * npm does not, but needs no compiler. Each reads the other's files. See docs/design/storage.md.
 */
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { Level } from 'level';

export interface LevelBuild {
  readonly name: 'patched' | 'published';
  readonly Level: typeof Level;
  /** Why the patched build is not in use and, after a fallback, how to get it. */
  readonly reason?: string;
  /** True if this is the published build although nobody asked for it. Only development clusters may run like that. */
  readonly isFallback?: boolean;
}

const load = createRequire(import.meta.url);
/** Written by deploy/build/leveldb.ts. */
const PATCHED = join(load.resolve('quorate/package.json'), '../dist/leveldb');
const COMPILE = join(PATCHED, 'compile.js');
const NO_BUILD = 'it exists only for Linux and macOS, so use WSL or the container image';

const canCompile = (): boolean => process.platform === 'linux' || process.platform === 'darwin';
const loadPatched = (): typeof Level => (load(join(PATCHED, 'level.cjs')) as { Level: typeof Level }).Level;

let selected: LevelBuild | undefined;

/**
 * Like `levelBuild`, but first compiles the patched build if it is wanted and does not load, which can take a minute.
 * The package has no install script, because package managers do not run one by default.
 */
export async function provideLevelBuild(): Promise<LevelBuild> {
  const wanted = wantedBuild();
  try {
    if (wanted !== 'published' && canCompile()) loadPatched();
  } catch {
    const { provideBinary } = (await import(pathToFileURL(COMPILE).href)) as { provideBinary(): Promise<void> };
    await provideBinary().catch((error: Error) => {
      selected ??= select(wanted, `cannot compile it: ${error.message}`);
    });
  }
  return levelBuild();
}

/**
 * Returns the build of this process: the one that `QUORATE_LEVELDB` names, or else the patched build if it loads.
 * @throws if the variable is invalid, or demands a patched build that does not load
 */
export function levelBuild(): LevelBuild {
  selected ??= select(wantedBuild(), canCompile() ? `to build it, run: node "${COMPILE}"` : NO_BUILD);
  return selected;
}

function wantedBuild(): LevelBuild['name'] | undefined {
  const wanted = process.env['QUORATE_LEVELDB'] || undefined;
  if (wanted === undefined || wanted === 'patched' || wanted === 'published') return wanted;
  throw new Error(`QUORATE_LEVELDB: must be patched or published, not ${JSON.stringify(wanted)}`);
}

/** @param advice what to do if the patched build does not load */
function select(wanted: LevelBuild['name'] | undefined, advice: string): LevelBuild {
  if (wanted === 'published') return { name: 'published', Level, reason: 'QUORATE_LEVELDB is set to published' };
  try {
    return { name: 'patched', Level: loadPatched() };
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    const problem =
      code === 'MODULE_NOT_FOUND'
        ? 'has not been built for this system'
        : `does not load on this system (${message.split('\n')[0]})`;
    const reason = `the patched LevelDB ${problem}; ${advice}`;
    if (wanted === 'patched') throw new Error(`QUORATE_LEVELDB is set to patched, but ${reason}`);
    return { name: 'published', Level, reason, isFallback: true };
  }
}
