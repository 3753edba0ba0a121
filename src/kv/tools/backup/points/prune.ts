/** Deletes the restore points and bases that are no longer needed. Files with other names are never touched. */
import { MANIFEST_FILE } from '../archive/manifest.ts';
import type { Storage } from '../archive/target.ts';
import { type Catalog, type Chain, listPointFolders, numberInPath } from './catalog.ts';
import { isSameOwner, readLastPoints } from './ownership.ts';
import { baseFolder, HOUR_MS, MARKER_SUFFIX, parseName, pointFolder, type StoredPoint } from './point-file.ts';

const DATA_FILE = /^([0-9a-f]{16})-(?:s\d+|changes|leases)-\d{6,}\.gz(?:\.enc)?$/;
/** What a killed writer leaves of a file in a directory. */
const TEMPORARY = /\.\d+\.tmp$/;

interface PruneOptions {
  readonly storage: Storage;
  readonly secret: Buffer | null;
  readonly keepMs: number;
  readonly signal: AbortSignal;
  /** Reads all files of a chain. */
  readonly isIntact: (chain: Chain) => Promise<boolean>;
}

const endOf = ({ entries }: Chain): number => entries.at(-1)!.order;

/** Returns a function that gives the order before which a chain has expired, by the retention of the chain's owner. */
function retention(
  { entries, bases }: Catalog,
  lastPoints: Map<Chain, StoredPoint>,
  newest: StoredPoint,
  keepMs: number,
) {
  const points = [...lastPoints.values()];
  // The oldest instant to keep is restored from this point. Without one, nothing of the owner has expired.
  const needed = entries.findLast(
    ({ order, span, chain }) => order <= newest.order - keepMs && span && isSameOwner(lastPoints.get(chain), newest),
  );
  const own = needed?.order ?? 0;
  return (chain: Chain): number => {
    const point = lastPoints.get(chain);
    // A chain without a readable point may be anyone's, unless all of it has been marked as corrupt.
    if (point ? isSameOwner(point, newest) : chain.base && !chain.entries[0]!.span) return own;
    const former = point && points.findLast((each) => isSameOwner(each, point));
    if (former?.keep_ms !== undefined) return newest.order - former.keep_ms - former.interval_ms;
    // The retention is unknown, as that of release 0.4.0 is. The chain stays until an operator deletes its base.
    return bases.has(baseFolder(parseName(chain.entries[0]!.name)!)) ? 0 : own;
  };
}

/** Returns the chains and the bases that have expired, and are older than an intact chain of the owner. */
async function findExpired({ storage, secret, keepMs, isIntact }: PruneOptions, catalog: Catalog, newest: StoredPoint) {
  const lastPoints = await readLastPoints(storage, secret, catalog.chains);
  const neededFor = retention(catalog, lastPoints, newest, keepMs);
  const expiredBefore = (limit: number) => {
    const chains = catalog.chains.filter((chain) => endOf(chain) < Math.min(limit, neededFor(chain)));
    const bases = [...catalog.bases.keys()].filter((path) => {
      const order = numberInPath(path);
      const own = catalog.entries.find((entry) => entry.order === order && baseFolder(parseName(entry.name)!) === path);
      if (own !== undefined) return chains.includes(own.chain);
      // A base that has lost its point is still a full backup. It has the retention of the next point.
      const next = catalog.entries.find((entry) => entry.order >= order);
      return next !== undefined && order < Math.min(limit, neededFor(next.chain));
    });
    return { chains, bases };
  };
  for (const [chain, point] of [...lastPoints].reverse()) {
    if (!isSameOwner(point, newest) || chain.entries.at(-1)!.span === null) continue;
    const expired = expiredBefore(endOf(chain));
    if (expired.chains.length + expired.bases.length === 0 || (await isIntact(chain)))
      return { ...expired, needed: Math.max(neededFor(chain), ...expired.chains.map(endOf)) };
  }
  return { chains: [], bases: [], needed: 0 };
}

/**
 * Keeps every instant of the last `keepMs` restorable, counted back from the owner's point `newest`. The points of a
 * former owner are kept for that owner's `--keep` instead. It can be interrupted at any time, and run by two writers at
 * once. Returns the number of deleted points.
 */
export async function prune(options: PruneOptions, catalog: Catalog, newest: StoredPoint): Promise<number> {
  const { storage, signal } = options;
  const remove = (path: string): Promise<void> => {
    signal.throwIfAborted();
    return storage.remove(path);
  };
  const sweep = async (path: string, isUnused: (id: string) => boolean): Promise<void> => {
    for (const { name } of (await storage.list(path)).files) {
      const final = name.replace(TEMPORARY, '');
      const id = DATA_FILE.exec(final)?.[1] ?? parseName(final.replace(MARKER_SUFFIX, ''))?.id;
      if (id === undefined ? final !== name && final === MANIFEST_FILE : isUnused(id)) await remove(path + name);
    }
  };
  const { chains, bases, needed } = await findExpired(options, catalog, newest);
  const expired = chains.flatMap(({ entries }) => entries);
  // Newest first, so that the rest of a chain stays valid.
  for (const { order, name } of expired.toReversed()) await remove(pointFolder(order) + name);

  const deleted = new Set(expired);
  const deletedIds = new Set(expired.map(({ name }) => parseName(name)!.id));
  const lastFolder = pointFolder(needed);
  const early = catalog.entries.filter((entry) => entry.order <= needed && !deleted.has(entry));
  const kept = new Set(early.map(({ name }) => parseName(name)!.id));
  const folders = await listPointFolders(storage);
  for (const path of folders.filter((path) => numberInPath(path) <= numberInPath(lastFolder))) {
    // Files without a point are left from a failure, but in the last of these folders they may still be being written.
    await sweep(path, (id) => (path === lastFolder ? deletedIds.has(id) : !kept.has(id)));
  }
  for (const { path, hasManifest, modifiedMs } of catalog.bases.values()) {
    if (!bases.includes(path) && (hasManifest || modifiedMs > Date.parse(newest.created) - HOUR_MS)) continue;
    await remove(path + MANIFEST_FILE);
    await sweep(path, (id) => path.endsWith(`${id}/`));
  }
  return expired.length;
}
