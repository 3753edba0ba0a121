/** Makes a cluster the owner of a target whose owner has stopped writing. */
import { sleep } from '../../../client/abort.ts';
import { BackupError } from '../archive/target.ts';
import { PinnedCut } from '../create-backup.ts';
import { listPointFolders, readCatalog, timeText } from './catalog.ts';
import type { FollowOptions } from './continuous-backup.ts';
import { encodeOwner, OWNER_FILE, readOwnerFile, readOwnership, whyNotOwner } from './ownership.ts';
import { pointFolder, type StoredPoint } from './point-file.ts';

/** The target is watched for two of the owner's intervals and this long, which outlasts an election. */
const SLACK_MS = 5_000;
const MAX_WATCH_MS = 65_000;
const POLL_MS = 1_000;

interface TakeOverOptions extends Pick<FollowOptions, 'client' | 'clock' | 'storage' | 'secret' | 'log'> {
  /** Receives the owner's last point before anything is changed, and may reject. */
  readonly confirm?: (last: StoredPoint) => Promise<void>;
}

/**
 * Changes only the owner file, and nothing if the cluster is the owner already.
 * @throws BackupError if the owner still writes, the key is wrong, or the target has no continuous backup
 */
export async function takeOver(options: TakeOverOptions) {
  const { client, storage, secret, log } = options;
  const ownerFile = await readOwnerFile(storage);
  const ownership = await readOwnership(storage, secret, await readCatalog(storage, secret));
  const { owner, newest, lastPoints, catalog } = ownership;
  if (owner === null && catalog.entries.length === 0)
    throw new BackupError(`${storage.location} holds no continuous backup, so it needs no takeover`);
  const cut = await client.admin.request('POST /v1/admin/backups', { point: 'idle' });
  const pinned = new PinnedCut(options, cut);
  const changed = (await whyNotOwner(ownership, pinned).finally(() => pinned.release())) !== null;
  const result = { cluster_id: cut.cluster_id, previous_cluster_id: owner?.cluster_id ?? null, changed };
  if (!changed) return result;

  const last = newest?.point ?? [...lastPoints.values()].at(-1);
  if (last !== undefined) {
    await options.confirm?.(last);
    await checkStopped(options, last, Date.parse(cut.created));
  }
  const id = cut.id.slice(0, 16);
  const receipt = await client.admin.request('PUT /v1/admin/backup-receipt', { id, order: 0 });
  if ((await readOwnerFile(storage))?.id !== ownerFile?.id)
    throw new BackupError(`the owner of ${storage.location} has just changed; see 'quorate backup list'`);
  const generation = (owner?.generation ?? 0) + 1;
  const file = encodeOwner({ id, cluster_id: cut.cluster_id, generation, receipt });
  // An operator often runs this command as another user than the service that must read the file.
  await storage.put(OWNER_FILE, file, { isPublic: true });
  if (cut.restored_from === null && cut.cluster_id !== owner?.cluster_id)
    log('warn', "this cluster was not restored from a backup; once it writes a point, 'restore' yields its data");
  return result;
}

/** Rejects if the writer of `last` still writes. Watches for new files, because the clusters' clocks may differ. */
async function checkStopped({ storage, clock, log }: TakeOverOptions, last: StoredPoint, nowMs: number) {
  const rejection = (verb: string, advice: string) =>
    new BackupError(`cluster ${last.cluster_id} ${verb} restore points to ${storage.location}; ${advice}`);
  const listFiles = async () => {
    const folders = await listPointFolders(storage);
    const recent = folders.slice(folders.indexOf(pointFolder(last.order)));
    return (await Promise.all(recent.map((path) => storage.list(path)))).flatMap(({ files }) => files);
  };
  const before = new Map((await listFiles()).map(({ name, modifiedMs }) => [name, modifiedMs]));
  const quietMs = 2 * last.interval_ms + SLACK_MS;
  if (quietMs > MAX_WATCH_MS) {
    // The interval is too long to watch. The next point must be late by both the owner's date and the storage's.
    // A date far in the future is wrong, and must not block the takeover until then.
    const lateMs = last.interval_ms + MAX_WATCH_MS;
    const dates = [Date.parse(last.created), before.get(last.name) ?? 0].filter((ms) => ms < nowMs + lateMs);
    const freeMs = Math.max(...dates) + lateMs;
    if (nowMs < freeMs) throw rejection('may still write', `retry after ${timeText(freeMs)}, or use a new target`);
  }
  const watchMs = Math.min(quietMs, MAX_WATCH_MS);
  log('info', `checking for ${Math.round(watchMs / 1_000)}s that cluster ${last.cluster_id} has stopped writing`);
  for (const endMs = clock.monotonicMs() + watchMs; clock.monotonicMs() < endMs;) {
    await sleep(clock, POLL_MS);
    if ((await listFiles()).some(({ name }) => !before.has(name)))
      throw rejection('still writes', 'stop its backup first, or give this cluster a target of its own');
  }
}
