/**
 * Locks the log directory against other processes. Only a kernel lock is released on a crash and immune to pid reuse.
 * Node has no API for one, so this opens an empty LevelDB database, which takes an fcntl lock.
 */
import { readFileSync, statSync } from 'node:fs';
import { mkdtempDisposable, symlink } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import type { ClassicLevel } from 'classic-level';
import { Level } from 'level';
import { LogLockedError } from './segments/log-error.ts';
import { isDiskFull } from './segments/log-files.ts';

export interface DirectoryLock {
  release(): Promise<void>;
}

/**
 * Rejects with `LogLockedError` if the directory is in use. A corrupt lock database is recreated, which is safe because
 * LevelDB takes the kernel lock before touching its files.
 */
export async function lockDirectory(directory: string): Promise<DirectoryLock> {
  const path = join(directory, 'lock');
  try {
    return await open(path);
  } catch (error) {
    throwIfLocked(directory, error);
    if (isDiskFull(error)) return lockFromElsewhere(directory, path, error);
  }
  try {
    // On Node, `Level` is `ClassicLevel`, but its portable type omits `destroy`.
    await (Level as unknown as typeof ClassicLevel).destroy(path);
    return await open(path);
  } catch (error) {
    throwIfLocked(directory, error);
    throw new Error(`cannot lock the log in ${directory}: ${causeOf(error)}`, { cause: error });
  }
}

/**
 * Opening a database writes a few small files. On a full disk they go to a temporary directory instead, whose lock file
 * is a link to the real one. An idle database needs none of its files, so they are deleted at once.
 */
async function lockFromElsewhere(directory: string, path: string, cause: unknown): Promise<DirectoryLock> {
  for (const parent of [tmpdir(), '/dev/shm']) {
    await using temporary = await mkdtempDisposable(join(parent, 'quorate-lock-')).catch(() => null);
    if (temporary === null) continue;
    try {
      await symlink(resolve(path, 'LOCK'), join(temporary.path, 'LOCK'));
      return await open(temporary.path);
    } catch (error) {
      throwIfLocked(directory, error);
    }
  }
  throw new Error(`cannot lock the log in ${directory}: ${causeOf(cause)}`, { cause });
}

async function open(path: string): Promise<DirectoryLock> {
  const lock = new Level(path);
  await lock.open();
  return { release: () => lock.close() };
}

function throwIfLocked(directory: string, error: unknown): void {
  const { cause } = error as { cause?: { code?: unknown } };
  const code = cause?.code ?? (error as { code?: unknown }).code;
  if (code !== 'LEVEL_LOCKED') return;
  const pid = holderOf(join(directory, 'lock', 'LOCK'));
  const detail = pid === undefined ? causeOf(error) : `pid ${pid}`;
  throw new LogLockedError(`the log in ${directory} is in use by another process (${detail})`);
}

/**
 * The process that has locked the file, if Linux shows it. Only the inode is compared, because some file systems report
 * another device in `stat` than in the table of locks.
 */
function holderOf(file: string): string | undefined {
  try {
    const { ino } = statSync(file, { bigint: true });
    const line = new RegExp(`^\\d+: POSIX +ADVISORY +WRITE +([1-9]\\d*) +\\w+:\\w+:${ino} `, 'gm');
    const holders = [...readFileSync('/proc/locks', 'utf8').matchAll(line)];
    return holders.length === 1 ? holders[0]![1] : undefined;
  } catch {
    return undefined;
  }
}

const causeOf = (error: unknown): string => {
  const { cause, message } = error as { cause?: { message?: unknown }; message?: unknown };
  return String(cause?.message ?? message ?? error);
};
