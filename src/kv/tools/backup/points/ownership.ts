/** Decides which cluster may write restore points to a target. See "Ownership" in docs/design/backup.md. */
import type { Infer } from '../../../api/admin/schemas.ts';
import { QuorateError } from '../../../client/errors.ts';
import { decodeContents, decodeEnvelope, encodeContents, isDamage, KeyError, parse } from '../archive/manifest.ts';
import { BackupError, readAhead, StorageError, type Target } from '../archive/target.ts';
import type { PinnedCut } from '../create-backup.ts';
import type { Catalog, Chain } from './catalog.ts';
import { shardGoneBack } from './changes.ts';
import { pointSchema, readPoint, type StoredPoint } from './point-file.ts';

export const OWNER_FILE = 'quorate-owner.json';

const ownerSchema = pointSchema.pick({ id: true, cluster_id: true, generation: true, receipt: true });
/** The contents of `OWNER_FILE`. Every point has the same fields, which name the owner that wrote it. */
export type Owner = Infer<typeof ownerSchema>;

export interface Ownership {
  /** Null if the target is new, or if it has no owner file and its points do not show one owner. */
  readonly owner: Owner | null;
  /** The owner's newest chain, and its last readable point. */
  readonly newest: { readonly chain: Chain; readonly point: StoredPoint } | null;
  /** See `readLastPoints`. */
  readonly lastPoints: ReadonlyMap<Chain, StoredPoint>;
  readonly catalog: Catalog;
}

export const isSameOwner = (a: Owner | null | undefined, b: Owner): boolean =>
  a?.generation === b.generation && a.cluster_id === b.cluster_id;

/** The file is not encrypted, so that a command with the wrong key cannot take it for corrupt, and replace it. */
export const encodeOwner = (owner: Owner): Buffer => encodeContents(ownerSchema.parse(owner), null, OWNER_FILE);

/** Resolves to null if the file is missing or corrupt. */
export async function readOwnerFile(storage: Target, onCorrupt?: (problem: string) => void): Promise<Owner | null> {
  const bytes = await storage.get(OWNER_FILE);
  try {
    return bytes && parse(ownerSchema, decodeContents(decodeEnvelope(bytes, OWNER_FILE), null, OWNER_FILE), OWNER_FILE);
  } catch (error) {
    if (!(error instanceof BackupError)) throw error;
    onCorrupt?.(error.message);
    return null;
  }
}

/**
 * Reads the last point of each chain, which shows the chain's owner and retention. If that point is corrupt, an earlier
 * one takes its place, or the chain is left out. The result is sorted by the ends of the chains, oldest first.
 * @throws KeyError if the key opens none of the points
 */
export async function readLastPoints(storage: Target, secret: Buffer | null, chains: readonly Chain[]) {
  const sorted = chains.toSorted((a, b) => a.entries.at(-1)!.order - b.entries.at(-1)!.order);
  let keyError: KeyError | undefined;
  const read = async (chain: Chain) => {
    for (const { name } of new Set([...chain.entries.slice(-2).reverse(), chain.entries[0]!])) {
      try {
        return [chain, await readPoint(storage, name, secret)] as const;
      } catch (error) {
        // An old chain that is unreadable, for example in archival storage, must not block the use of the newest one.
        const isSkipped = isDamage(error) || (error instanceof StorageError && chain !== sorted.at(-1));
        if (error instanceof KeyError) keyError = error;
        else if (!isSkipped) throw error;
      }
    }
    return null;
  };
  const lastPoints = new Map<Chain, StoredPoint>();
  for await (const found of readAhead(sorted, read)) if (found !== null) lastPoints.set(...found);
  if (lastPoints.size === 0 && keyError !== undefined) throw keyError;
  return lastPoints;
}

/** Finds the owner of a target. If the owner file is missing, corrupt or outdated, the points decide. */
export async function readOwnership(storage: Target, secret: Buffer | null, catalog: Catalog): Promise<Ownership> {
  const lastPoints = await readLastPoints(storage, secret, catalog.chains);
  const ends = [...lastPoints].map(([chain, point]) => ({ chain, point }));
  const latest = ends.toSorted((a, b) => a.point.generation - b.point.generation).at(-1)?.point;
  let owner = await readOwnerFile(storage);
  if (latest !== undefined && latest.generation > (owner?.generation ?? -1)) {
    // Release 0.4.0 let a restored copy write beside its original. Which of them wrote last is then chance.
    const sinceOrder = ends.find(({ point }) => isSameOwner(point, latest))!.chain.entries[0]!.order;
    const isContested = ends.some(({ point }) => !isSameOwner(point, latest) && point.order > sinceOrder);
    owner = isContested && latest.generation === 0 ? null : latest;
  }
  return { owner, newest: ends.findLast(({ point }) => isSameOwner(owner, point)) ?? null, lastPoints, catalog };
}

export const NOT_OWNER_ADVICE =
  "give this cluster a target of its own, or if it replaces the owner, run 'quorate backup take-over'";

export const ownedByOther = (owner: Owner, clusterId: string): string =>
  `belongs to cluster ${owner.cluster_id}, not to this cluster (${clusterId})`;

/**
 * Resolves to null if the cluster of the cut owns the target, or if the target is new. Otherwise resolves to the
 * reason, as a sentence that lacks the target as its subject.
 * @throws QuorateError if the cluster has the owner's id, but its controller does not respond
 */
export async function whyNotOwner(ownership: Ownership, { client, cut, signal }: PinnedCut): Promise<string | null> {
  const { owner, newest, lastPoints, catalog } = ownership;
  if (owner === null) {
    if (catalog.entries.length === 0) return null;
    const ids = new Set([...lastPoints.values()].map((point) => point.cluster_id));
    return `has no owner, but holds restore points of ${ids.size > 0 ? [...ids].join(' and ') : 'an unknown cluster'}`;
  }
  if (owner.cluster_id !== cut.cluster_id) return ownedByOther(owner, cut.cluster_id);
  // A copy of the data directories has the owner's id, but lacks what the owner has done since it was made.
  const asCopy = `belongs to a later state of cluster ${owner.cluster_id}: this cluster is a copy, or was rolled back`;
  if (newest !== null && shardGoneBack(cut, newest.point.positions)) return asCopy;
  const { receipt } = newest?.point ?? owner;
  if (receipt === undefined) return null;
  return client.admin.request('PUT /v1/admin/backup-receipt', { ...receipt, check: true }, { signal }).then(
    () => null,
    (error: unknown) => (error instanceof QuorateError && error.code === 'conflict' ? asCopy : Promise.reject(error)),
  );
}
