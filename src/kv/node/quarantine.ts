/**
 * Keeps the files of a node's previous incarnation in `quarantine/<incarnation>/` until the new one is admitted.
 *
 * `log/` and `state/` may be mount points or symbolic links, so they stay in place and only their entries move. Entries
 * on another file system move to `log/quarantine.d/<incarnation>/` or its equivalent, since a copy might not fit.
 */
import { existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { readdir, rm, rmdir } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { renamePathBlocking, syncDirectoryBlocking } from '../../file-system.ts';
import { diskSpace, type EventSink, spareBytes } from '../../raft/index.ts';
import { incarnationOf } from '../../shardctrl/index.ts';
import type { ShardMapCache } from '../cluster/map/shard-map-cache.ts';
import { type Identity, saveIdentity } from './identity.ts';

export const QUARANTINE = 'quarantine';
/** The dot keeps it from being taken for an engine. */
const NESTED_QUARANTINE = 'quarantine.d';
/** The node's own entries in each directory. A volume may have others, such as `lost+found`. */
const OWN_ENTRIES = { state: /^(g\d+-|\.trash)/, log: /\.wal$/ };

/** Exists while the files are being moved. What is left of a log by then may look intact, but lacks votes and entries. */
export const unfinishedMark = (dataDir: string, { incarnation }: Identity): string =>
  join(dataDir, QUARANTINE, `${incarnation}.unfinished`);

/** Durable on return, and safe to repeat. The caller deletes `unfinishedMark` once it has saved a new identity. */
export function quarantineFiles(dataDir: string, old: Identity, isDrained: boolean): void {
  const quarantine = join(dataDir, QUARANTINE, old.incarnation);
  mkdirSync(quarantine, { recursive: true });
  writeFileSync(unfinishedMark(dataDir, old), '', { flush: true });
  for (const directory of [dirname(quarantine), dataDir]) syncDirectoryBlocking(directory);
  for (const [part, pattern] of Object.entries(OWN_ENTRIES)) {
    const directory = join(dataDir, part);
    const names = existsSync(directory) ? readdirSync(directory).filter((name) => pattern.test(name)) : [];
    if (names.length === 0) continue;
    const moveTo = (target: string): void => {
      mkdirSync(target, { recursive: true });
      for (const name of names.sort()) renamePathBlocking(join(directory, name), join(target, name));
      for (const changed of [target, dirname(target)]) syncDirectoryBlocking(changed);
    };
    try {
      // No group needs the files of a drained node, and keeping them on a full disk would prevent its start.
      if (!isDrained || spareBytes(diskSpace(directory)) > 0) moveTo(join(quarantine, part));
      else for (const name of names) rmSync(join(directory, name), { recursive: true });
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EXDEV') throw error;
      moveTo(join(directory, NESTED_QUARANTINE, old.incarnation));
    }
    syncDirectoryBlocking(directory);
  }
  saveIdentity(quarantine, old);
}

async function deleteQuarantine(directory: string): Promise<void> {
  for (const name of await readdir(directory))
    if (/^[0-9a-f]{32}/.test(name)) await rm(join(directory, name), { recursive: true, force: true });
  // This fails for a mount point or a symbolic link, which must stay.
  await rmdir(directory).catch(() => undefined);
}

/** Readmission proves that every group has a majority without the quarantined files. */
export function deleteQuarantineOnceAdmitted(
  dataDir: string,
  self: Identity,
  maps: ShardMapCache,
  event: EventSink,
): void {
  const nested = Object.keys(OWN_ENTRIES).map((part) => join(dataDir, part, NESTED_QUARANTINE));
  const directories = [join(dataDir, QUARANTINE), ...nested].filter((directory) => existsSync(directory));
  const deleteIfAdmitted = (): void => {
    if (incarnationOf(maps.map, self.id) !== self.incarnation) return;
    unsubscribe();
    for (const directory of directories)
      deleteQuarantine(directory).catch((err) => event('warn', 'cannot delete quarantined files', { err }));
  };
  const unsubscribe = maps.onChange(deleteIfAdmitted);
  deleteIfAdmitted();
}
