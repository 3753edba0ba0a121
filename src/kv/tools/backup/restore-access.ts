/**
 * Removes from the roles and tokens of a restore point whatever newer points show to have been withdrawn. It never adds
 * a right. See "Authority" in docs/design/backup.md.
 */
import { isDeepStrictEqual } from 'node:util';
import { type AccessSnapshot, MAX_GRANTS } from '../../api/admin/roles-and-tokens.ts';
import { permits } from '../../api/auth/access.ts';
import { tokenView } from '../../api/auth/token-view.ts';
import type { AccessChanges, TokenView } from '../../api/index.ts';
import { BackupReader, type ProgressListener } from './archive/backup-reader.ts';
import { BackupError, folderOf, readAhead, StorageError } from './archive/target.ts';
import type { Chain, Entry } from './points/catalog.ts';
import { readPoint, type StoredPoint } from './points/point-file.ts';
import type { RestorePoints } from './points/restore-points.ts';

type Role = AccessSnapshot['roles'][number];
type Grant = Role['grants'][number];

export interface RemainingAccess {
  /** What may be restored. */
  readonly access: AccessSnapshot;
  /** Deleted roles, and revoked or expired tokens. */
  readonly withdrawn: AccessChanges;
  /** What is restored with fewer rights than it had at the point. */
  readonly narrowed: { readonly roles: readonly string[]; readonly tokens: readonly TokenView[] };
  /** Tokens that were created after the point, which are not restored. */
  readonly newer: readonly TokenView[];
  /** Reasons for which a revocation may have been missed. */
  readonly doubts: readonly string[];
}

/** What the points of one cluster say about its roles and tokens. */
interface History {
  newest?: AccessSnapshot;
  /** True if the cluster has had a token of the restored point. */
  isRelated?: boolean;
  /** Why `newest` may be outdated. */
  doubt?: string | undefined;
}

/** @throws StorageError. Files that are damaged or have another key result in `doubts` instead. */
export async function remainingAccess(
  points: RestorePoints,
  point: Pick<StoredPoint, 'order' | 'cluster_id'>,
  saved: AccessSnapshot,
  onProgress?: ProgressListener,
): Promise<RemainingAccess> {
  const hashes = new Set(saved.tokens.map(({ hash }) => hash));
  let history: History = { isRelated: true };
  const histories = new Map([[point.cluster_id, history]]);
  for await (const { clusterId, access, problem } of newerRecords(points, point, onProgress)) {
    // An unreadable point is attributed to the cluster of the point before it.
    if (clusterId !== undefined) history = histories.get(clusterId) ?? {};
    if (clusterId !== undefined) histories.set(clusterId, history);
    history.doubt = access ? undefined : (history.doubt ?? problem);
    if (!access) continue;
    history.newest = access;
    history.isRelated ||= access.tokens.some(({ hash }) => hashes.has(hash));
  }
  // A cluster that took over the target without these tokens lacks them although nobody has revoked them.
  const later = [...histories.values()].flatMap(({ newest, isRelated }) => (isRelated && newest) || []);
  const doubts = [...histories].flatMap(([id, { isRelated, doubt }]) =>
    isRelated ? (doubt ?? []) : `the newer points of cluster ${id} have none of these tokens, and were ignored`,
  );
  const access = later.reduce(intersect, saved);
  const newer = (later.at(-1)?.tokens ?? []).filter(({ hash }) => !hashes.has(hash)).map(tokenView);
  return { access, ...differences(saved, access, points.catalog.entries.at(-1)!.createdMs), newer, doubts };
}

interface AccessRecord {
  readonly clusterId?: string;
  /** Undefined if the roles and tokens have not changed or are unknown. */
  readonly access?: AccessSnapshot | undefined;
  readonly problem?: string | undefined;
}

/** Yields what the points and bases after `point` record, oldest first. */
async function* newerRecords(
  { storage, secret, catalog }: RestorePoints,
  point: Pick<StoredPoint, 'order'>,
  onProgress?: ProgressListener,
): AsyncGenerator<AccessRecord> {
  const stored = new Set(catalog.entries.map(({ name }) => name));
  const ofBase = async ({ base }: Chain): Promise<AccessRecord> => {
    if (base === null) return {};
    const { manifest } = await BackupReader.open(folderOf(storage, base.path), secret);
    return { clusterId: manifest.cluster_id, access: manifest.access ?? undefined };
  };
  const ofPoint = async (entry: Entry): Promise<AccessRecord> => {
    const base = entry.previous === null ? await ofBase(entry.chain).catch(unreadable) : {};
    if (base.access) return base;
    const { cluster_id: clusterId, access, previous, created } = await readPoint(storage, entry.name, secret);
    if (access === null) return { clusterId, problem: `the points from ${created} on were taken with --no-access` };
    const isOrphan = previous !== null && !stored.has(previous.name);
    return { clusterId, access, problem: isOrphan ? `${previous.name} is missing` : undefined };
  };
  // A base has all roles and tokens, which saves reading the thousands of earlier points of the same cluster.
  const newestBaseOrders = new Map<string | undefined, number>();
  const entries: Entry[] = [];
  for (const chain of catalog.chains.filter((each) => each.entries.at(-1)!.order > point.order).reverse()) {
    const { clusterId, access } = await ofBase(chain).catch(unreadable);
    if (access && !newestBaseOrders.has(clusterId)) newestBaseOrders.set(clusterId, chain.entries[0]!.order);
    const fromOrder = newestBaseOrders.get(clusterId) ?? 0;
    for (const entry of chain.entries)
      if (entry.order > point.order && (entry.order >= fromOrder || entry.previous === null)) entries.push(entry);
  }
  entries.sort((a, b) => a.order - b.order);
  let done = 0;
  for await (const record of readAhead(entries, (entry) => ofPoint(entry).catch(unreadable))) {
    yield record;
    onProgress?.(++done / entries.length);
  }
}

function unreadable(error: unknown): AccessRecord {
  if (!(error instanceof BackupError) || error instanceof StorageError) throw error;
  return { problem: error.message };
}

const indexed = ({ roles, tokens }: AccessSnapshot) => ({
  roles: new Map(roles.map((role) => [role.name, role])),
  tokens: new Map(tokens.map((token) => [token.hash, token])),
});

/** Returns the rights that both snapshots grant. */
function intersect(saved: AccessSnapshot, later: AccessSnapshot): AccessSnapshot {
  const { roles, tokens } = indexed(later);
  const deleted = new Set(saved.roles.map(({ name }) => name).filter((name) => !roles.has(name)));
  return {
    roles: saved.roles.flatMap((role) => (deleted.has(role.name) ? [] : intersectRoles(role, roles.get(role.name)!))),
    tokens: saved.tokens.flatMap((token) => {
      const kept = tokens.get(token.hash)?.roles;
      return kept ? { ...token, roles: token.roles.filter((name) => kept.includes(name) && !deleted.has(name)) } : [];
    }),
  };
}

function intersectRoles(saved: Role, later: Role): Role {
  const prefixOf = ({ prefix, prefix_encoding }: Grant) => Buffer.from(prefix, prefix_encoding).toString('latin1');
  const covers = (outer: Grant, inner: Grant): boolean => prefixOf(inner).startsWith(prefixOf(outer));
  const grants = saved.grants.flatMap((grant) => {
    const common = later.grants.flatMap((other): Grant[] => {
      const access = permits(grant.access, other.access) ? other.access : grant.access;
      // Of `read` and `append`, neither includes the other, and no grant allows only what they share.
      if (!permits(other.access, access)) return [];
      if (covers(other, grant)) return [{ ...grant, access }];
      return covers(grant, other) ? [{ ...other, access }] : [];
    });
    return common.some((each) => isDeepStrictEqual(each, grant)) ? grant : common;
  });
  const limits: Record<string, number> = { ...saved.limits };
  for (const [name, limit] of Object.entries(later.limits ?? {})) limits[name] = Math.min(limit, limits[name] ?? limit);
  return { ...saved, grants: grants.slice(0, MAX_GRANTS), ...(Object.keys(limits).length > 0 && { limits }) };
}

/** @param newestMs the Unix time of the newest point. Points also omit the tokens that have expired by then. */
function differences(saved: AccessSnapshot, remaining: AccessSnapshot, newestMs: number) {
  const [before, after] = [indexed(saved), indexed(remaining)];
  const withdrawn: AccessChanges = {
    roles: saved.roles
      .filter(({ name }) => !after.roles.has(name))
      .map((role) => ({ ...role, built_in: false, outcome: 'revoked' })),
    tokens: saved.tokens
      .filter(({ hash }) => !after.tokens.has(hash))
      .map((token) => ({
        ...tokenView(token),
        outcome: (token.expires_ms ?? Infinity) <= newestMs ? 'expired' : 'revoked',
      })),
  };
  const roles = remaining.roles.filter((role) => !isDeepStrictEqual(role, before.roles.get(role.name)));
  const tokens = remaining.tokens.filter((token) => !isDeepStrictEqual(token, before.tokens.get(token.hash)));
  return { withdrawn, narrowed: { roles: roles.map(({ name }) => name), tokens: tokens.map(tokenView) } };
}
