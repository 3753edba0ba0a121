/** Deletes the restore points and bases that are no longer needed. Files with other names are never touched. */
import { MANIFEST_FILE } from '../archive/manifest.js';
import type { Storage } from '../archive/target.js';
import { type Catalog, listPointFolders } from './catalog.js';
import { baseFolder, HOUR_MS, parseName, pointFolder } from './point-file.js';

const DATA_FILE = /^([0-9a-f]{16})-(?:s\d+|changes|leases)-\d{6,}\.gz(?:\.enc)?$/;
/** What a killed writer leaves of a file in a directory. */
const TEMPORARY = /\.\d+\.tmp$/;

/**
 * Keeps every instant of the last `keepMs` restorable, counted back from the point `newest`. It can be interrupted at
 * any time, and run by two writers at once. Returns the number of deleted points.
 */
export async function prune(
  storage: Storage,
  { entries, chains, bases }: Catalog,
  newest: { readonly order: number; readonly created: string },
  keepMs: number,
  signal?: AbortSignal,
): Promise<number> {
  const remove = (path: string): Promise<void> => {
    signal?.throwIfAborted();
    return storage.remove(path);
  };
  const sweep = async (path: string, isUnused: (id: string) => boolean): Promise<void> => {
    for (const { name } of (await storage.list(path)).files) {
      const final = name.replace(TEMPORARY, '');
      const id = DATA_FILE.exec(final)?.[1] ?? parseName(final)?.id;
      if (id === undefined ? final !== name && final === MANIFEST_FILE : isUnused(id)) await remove(path + name);
    }
  };
  // The oldest instant to keep is restored from this point. Without one, nothing has expired.
  const needed = entries.findLast(({ order, chain }) => chain.base && order <= newest.order - keepMs)?.order ?? 0;
  const expired = chains.flatMap((chain) => (chain.entries.at(-1)!.order < needed ? chain.entries : []));
  // Newest first, so that the rest of a chain stays valid.
  for (const { order, name } of expired.toReversed()) await remove(pointFolder(order) + name);

  const deleted = new Set(expired);
  const deletedIds = new Set(expired.map(({ name }) => parseName(name)!.id));
  const lastFolder = pointFolder(needed);
  const early = entries.filter((entry) => entry.order <= needed && !deleted.has(entry));
  const kept = new Set(early.map(({ name }) => parseName(name)!).flatMap((point) => [point.id, baseFolder(point)]));
  const folders = await listPointFolders(storage);
  for (const path of folders.slice(0, folders.indexOf(lastFolder) + 1)) {
    // Files without a point are left from a failure, but in the last of these folders they may still be being written.
    await sweep(path, (id) => (path === lastFolder ? deletedIds.has(id) : !kept.has(id)));
  }
  for (const { path, hasManifest, modifiedMs } of bases.values()) {
    const isExpired = Number(/\d+/.exec(path)) < needed && !kept.has(path);
    if (!isExpired && (hasManifest || modifiedMs > Date.parse(newest.created) - HOUR_MS)) continue;
    await remove(path + MANIFEST_FILE);
    await sweep(path, (id) => path.endsWith(`${id}/`));
  }
  return expired.length;
}
