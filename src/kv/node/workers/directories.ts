/** The data directories of a node's workers. The first worker has `data_dir` itself, and worker N has `workers/N` in it. */
import { existsSync } from 'node:fs';
import { readdir, rm, rmdir } from 'node:fs/promises';
import { join } from 'node:path';
import { MAX_WORKERS } from '../../api/limits/cluster-limits.ts';
import { peekIdentity } from '../identity.ts';
import { drainedFenceName } from '../marker-files.ts';

/** `new` has an identity, but has never been in contact with its cluster, and so has no data. */
export type DirectoryState = 'absent' | 'new' | 'member' | 'drained';

export const workerDirectory = (dataDir: string, worker: number): string =>
  worker === 1 ? dataDir : join(dataDir, 'workers', String(worker));

/** The highest worker that has an identity, or 1. */
export function highestStoredWorker(dataDir: string): number {
  let worker = existsSync(join(dataDir, 'workers')) ? MAX_WORKERS : 1;
  while (worker > 1 && !existsSync(join(workerDirectory(dataDir, worker), 'node.json'))) worker--;
  return worker;
}

export function directoryState(directory: string): DirectoryState {
  try {
    const identity = peekIdentity(directory);
    if (identity === null) return 'absent';
    if (existsSync(join(directory, drainedFenceName(identity.incarnation)))) return 'drained';
    return identity.clusterId === null ? 'new' : 'member';
  } catch {
    // The worker is started, and reports what is wrong.
    return 'member';
  }
}

/**
 * Deletes the files of a worker that is `drained` or `new`. The identity and its fence go last, so that after a crash the
 * directory is either in the same state or `absent`.
 */
export async function removeWorkerDirectory(directory: string): Promise<void> {
  const last = ['node.json', drainedFenceName(peekIdentity(directory)!.incarnation)];
  const others = (await readdir(directory)).filter((name) => !last.includes(name) && name !== 'lost+found');
  for (const name of [...others, ...last]) await rm(join(directory, name), { recursive: true, force: true });
  // This fails for a mount point or a symbolic link, which must stay.
  await rmdir(directory).catch(() => undefined);
}
