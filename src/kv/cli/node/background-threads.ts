/**
 * Finds V8's workers and LevelDB's compaction thread, which no throttle reaches, and lowers their priority. They belong
 * to the whole process, so a cluster that an application embeds leaves them alone. See docs/design/storage.md.
 */
import { lstatSync, mkdtempDisposableSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ClassicLevel } from 'classic-level';
import { levelBuild, lowerPriority } from '../../storage/engine/index.ts';

const THREADS = '/proc/self/task';
const TEMPORARY_PREFIX = 'quorate-compaction-';
const ABANDONED_AFTER_MS = 60_000;

const threadIds = (): number[] => readdirSync(THREADS).map(Number);
const v8Workers = (): number[] =>
  threadIds().filter((id) => readFileSync(`${THREADS}/${id}/comm`, 'utf8').includes('V8Worker'));

/** Deletes the temporary databases of this user's nodes that were stopped while they started. */
function removeAbandoned(parent: string): void {
  for (const name of readdirSync(parent).filter((each) => each.startsWith(TEMPORARY_PREFIX))) {
    const stats = lstatSync(join(parent, name), { throwIfNoEntry: false });
    if (stats?.uid === process.getuid!() && stats.mtimeMs < Date.now() - ABANDONED_AFTER_MS)
      rmSync(join(parent, name), { recursive: true, force: true });
  }
}

/** LevelDB starts one thread for all databases at its first compaction. This causes one, and returns the new thread. */
async function startCompactionThread(parent: string): Promise<number | undefined> {
  removeAbandoned(parent);
  using directory = mkdtempDisposableSync(join(parent, TEMPORARY_PREFIX));
  const db = new (levelBuild().Level)(directory.path) as ClassicLevel;
  await db.open();
  const before = threadIds();
  await db.compactRange('', '').finally(() => db.close());
  const started = threadIds().filter((id) => !before.includes(id));
  return started.length === 1 ? started[0] : undefined;
}

/** Call before the node starts. Rejects if `/proc` or a temporary directory is unavailable. */
export async function lowerBackgroundThreads(): Promise<void> {
  if (process.platform !== 'linux') return;
  for (const id of v8Workers()) lowerPriority(id);
  // Shared memory works even with a read-only root file system, or a full or stalled disk.
  const id = await startCompactionThread('/dev/shm').catch(() => startCompactionThread(tmpdir()));
  if (id !== undefined) lowerPriority(id);
}
