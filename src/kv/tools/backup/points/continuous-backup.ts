/**
 * Writes a restore point per interval. Beside that, one background task at a time copies a new base and deletes what has
 * expired. All state comes from the target. See "Restore points" in docs/design/backup.md.
 */
import { NEWEST_LEVEL } from '../../../../shardctrl/model/feature-level.js';
import { overdueAfterMs } from '../../../api/admin/backup.js';
import type { BackupCut } from '../../../api/index.js';
import { childController, ignore, sleep } from '../../../client/abort.js';
import { QuorateError } from '../../../client/errors.js';
import { BackupWriter, type WriterOptions } from '../archive/backup-writer.js';
import { isDamage, KeyError, MANIFEST_FILE, type Manifest } from '../archive/manifest.js';
import { BackupError, folderOf, type Storage } from '../archive/target.js';
import { type CreateOptions, PinnedCut, sumOf } from '../create-backup.js';
import { type Chain, readCatalog } from './catalog.js';
import { changedRecords, interleave } from './changes.js';
import { baseFolder, encodePoint, HOUR_MS, pointFolder, readPoint, type StoredPoint } from './point-file.js';
import { PointReader } from './point-reader.js';
import { prune } from './prune.js';

/** A chain ends after this many points, or once they take more space than both its base and `bytes`. */
const CHAIN_LIMITS = { points: 8_640, bytes: 64 * 1024 * 1024 };
const MAX_RETRY_MS = 5_000;
const MAX_BASE_RETRY_MS = 600_000;
/** Points continue while the controller has no majority, so its requests must not hold them up for long. */
const CONTROLLER_TIMEOUT_MS = 2_000;
/** The ids of a target's points begin with the same digits, by which a cluster restored from it is recognised. */
const TARGET_DIGITS = 4;
const FATAL_CODES = ['unauthenticated', 'permission_denied', 'wrong_cluster', 'upgrade_required', 'invalid_body'];

export interface FollowOptions extends Pick<CreateOptions, 'client' | 'clock' | 'maxPauseMs' | 'signal'> {
  readonly storage: Storage;
  readonly secret: Buffer | null;
  readonly intervalMs: number;
  readonly keepMs: number;
  /** Whether to store roles and token hashes. */
  readonly access: boolean;
  readonly onPoint: (point: StoredPoint) => void;
  readonly onBase: (manifest: Manifest, location: string) => void;
  readonly log: (level: 'info' | 'warn', message: string) => void;
  readonly chainLimits?: typeof CHAIN_LIMITS;
  readonly writer?: WriterOptions;
}

/** The cluster does not fit the target or this build, which no retry can change. */
class Mismatch extends BackupError {}

const sizeOf = ({ base, entries, storedBytes }: Chain) =>
  base && { baseOrder: entries[0]!.order, baseBytes: base.storedBytes, points: entries.length, storedBytes };

export class ContinuousBackup {
  readonly #options: FollowOptions & { readonly signal: AbortSignal };
  readonly #stop: AbortController;
  /** The newest point. The next one continues it, unless `#isAfterGap`. */
  #head: StoredPoint | null = null;
  #isAfterGap = true;
  /** Counts the gaps, so that a background task can tell that its findings are outdated. */
  #gaps = 0;
  /** The size of the head's chain, or null while the head cannot be restored. */
  #chain: ReturnType<typeof sizeOf> = null;
  /** The roles and tokens of the head, if this process has written it. */
  #access: Manifest['access'] | undefined;
  #task: Promise<void> | null = null;
  #baseFailures = 0;
  /** True once the target has a point of this cluster. Even if it is full, it is then retried and pruned. */
  #ownsTarget = false;
  /** Monotonic times. */
  readonly #dueMs = { base: 0, prune: 0 };

  constructor(options: FollowOptions) {
    this.#stop = childController(options.signal);
    this.#options = { ...options, signal: this.#stop.signal };
  }

  /**
   * Resolves once the signal has aborted. Outlasts outages of the cluster and, once it has a point, of the storage.
   * @throws QuorateError or BackupError if the token, the key or the target is wrong
   */
  async run(): Promise<void> {
    const { clock, intervalMs, signal } = this.#options;
    while (!signal.aborted) {
      const startMs = clock.monotonicMs();
      let delayMs = intervalMs;
      try {
        if (!(await this.#isHeadStored())) await this.#load();
        await this.#takePoint();
      } catch (error) {
        this.#failed('no restore point was written', error);
        delayMs = Math.min(intervalMs, MAX_RETRY_MS);
      }
      if (this.#ownsTarget && startMs >= this.#dueMs.prune) this.#startTask(async () => {});
      await sleep(clock, Math.max(0, startMs + delayMs - clock.monotonicMs()), signal).catch(ignore);
    }
    await this.#task;
    if (signal.reason instanceof Fatal) throw signal.reason.cause;
  }

  /** Logs an error that a later attempt may not have, and stops for any other. */
  #failed(what: string, error: unknown): void {
    const isTransient =
      error instanceof QuorateError
        ? !FATAL_CODES.includes(error.code)
        : error instanceof BackupError && this.#ownsTarget && !(error instanceof Mismatch || error instanceof KeyError);
    if (!isTransient) this.#stop.abort(new Fatal(what, { cause: error }));
    if (!this.#stop.signal.aborted) this.#options.log('warn', `${what}; will retry: ${(error as Error).message}`);
  }

  /** Finds the point to continue. */
  async #load(): Promise<void> {
    const { storage, secret, log } = this.#options;
    if ((await storage.get(MANIFEST_FILE)) !== null)
      throw new Mismatch(`${storage.location} already holds a single backup; choose another location`);
    const { entries } = await readCatalog(storage, secret);
    const skipDamage = (error: unknown): null => {
      if (!isDamage(error)) throw error;
      log('warn', error.message);
      return null;
    };
    const newest = entries.at(-1);
    const reader = newest?.chain.base && (await PointReader.open(storage, newest, secret).catch(skipDamage));
    let head = reader?.point ?? null;
    // Even a point that cannot be continued shows which cluster and key the target belongs to.
    for (const { name } of entries.toReversed()) head ??= await readPoint(storage, name, secret).catch(skipDamage);
    this.#beginGap();
    this.#head = head;
    if (!reader) return;
    this.#isAfterGap = false;
    this.#chain = sizeOf(newest.chain);
    log('info', `continuing after the restore point of ${reader.point.created}`);
  }

  /** The target may have been emptied or unmounted, or another writer may have pruned it while this one was stalled. */
  async #isHeadStored(): Promise<boolean> {
    const { storage, log } = this.#options;
    if (this.#head === null) return false;
    const isStored = (await storage.get(pointFolder(this.#head.order) + this.#head.name)) !== null;
    if (!isStored) log('warn', `the newest restore point has disappeared from ${storage.location}`);
    return isStored;
  }

  #beginGap(reason?: string): void {
    if (reason && !this.#isAfterGap) this.#options.log('warn', `gap after ${this.#head!.created}: ${reason}`);
    this.#isAfterGap = true;
    this.#gaps++;
    this.#chain = null;
    this.#access = undefined;
  }

  async #takePoint(): Promise<void> {
    const { client, maxPauseMs, signal, onPoint } = this.#options;
    const point = this.#head?.files.some(({ shard }) => shard === 'changes') ? 'busy' : 'idle';
    const cut = await client
      .request('POST /v1/admin/backups', { max_pause_ms: maxPauseMs, point }, { signal })
      .catch(explainOldNode);
    const pinned = new PinnedCut(this.#options, cut);
    let isBase = false;
    try {
      if (cut.level > NEWEST_LEVEL)
        throw new Mismatch(`the cluster has feature level ${cut.level}; use a newer version of quorate`);
      if (this.#head !== null) this.#checkContinuity(this.#head, cut);
      const access = await this.#readAccess();
      const head = await this.#write(pinned, access).catch((error: unknown) => {
        if (!(error instanceof QuorateError && error.code === 'cursor_expired')) throw error;
        this.#beginGap('the change history has expired, or was ended by a restore or a recovery');
        return this.#write(pinned, access);
      });
      onPoint(head);
      isBase = this.#isBaseDue(head) && this.#startTask(() => this.#copyBase(pinned, head, access));
    } finally {
      if (!isBase) await pinned.release();
    }
    await this.#report();
  }

  #checkContinuity(head: StoredPoint, cut: BackupCut): void {
    if (cut.cluster_id === head.cluster_id) {
      this.#ownsTarget = true;
      const behind = cut.shards.find(({ shard }) => cut.positions[shard]! < (head.positions[shard] ?? 0));
      if (behind !== undefined) this.#beginGap(`the log of ${behind.shard} has gone back`);
    } else if (cut.restored_from?.startsWith(head.id.slice(0, TARGET_DIGITS))) {
      this.#beginGap('the cluster was restored');
    } else {
      // After a disaster, the new cluster is empty at first. It must not become the newest point, and expire the others.
      const holds = `${this.#options.storage.location} holds restore points of cluster ${head.cluster_id}`;
      throw new Mismatch(`${holds}; restore them into cluster ${cut.cluster_id} first, or choose another location`);
    }
  }

  async #readAccess(): Promise<Manifest['access']> {
    const { client, access, signal, log } = this.#options;
    const known = this.#access;
    if (!access) return null;
    if (known === undefined) return client.exportAccess({ signal });
    return client.exportAccess({ signal, timeoutMs: CONTROLLER_TIMEOUT_MS }).catch((error: unknown) => {
      if (!(error instanceof QuorateError) || FATAL_CODES.includes(error.code)) throw error;
      log('warn', `keeping the roles and tokens of the previous point: ${error.message}`);
      return known;
    });
  }

  /** Stores the point of a cut, and makes it the head. */
  async #write(pinned: PinnedCut, access: Manifest['access']): Promise<StoredPoint> {
    const { secret, intervalMs } = this.#options;
    const { cut } = pinned;
    const { cluster_id, level, created, cluster_time_ms, shards } = cut;
    const previous = this.#isAfterGap ? null : this.#head;
    const id = ((this.#head?.id.slice(0, TARGET_DIGITS) ?? '') + cut.id).slice(0, 16);
    const order = orderAfter(this.#head, cut);
    const writer = this.#writerOf(pointFolder(order), id);
    try {
      if (previous !== null) {
        await writer.part('changes', changedRecords(pinned, previous.positions));
        await writer.part('leases', interleave(shards.map((part) => pinned.pages(part, 'leases'))));
      }
      // The position of a shard falls back to its last freeze when the shard is not sampled.
      const positions = { ...previous?.positions };
      for (const [shard, index] of Object.entries(cut.positions))
        positions[shard] = Math.max(index, positions[shard] ?? 0);
      const point = {
        ...{ id, cluster_id, level, created, cluster_time_ms, order, positions },
        interval_ms: intervalMs,
        previous: previous && { name: previous.name, sha256: previous.sha256 },
        is_late: previous !== null && order - previous.order > overdueAfterMs(previous.interval_ms),
        had_base: this.#chain !== null,
        keys: sumOf(shards, ({ keys }) => keys),
        bytes: sumOf(shards, ({ bytes }) => bytes),
        revision: Math.max(...shards.map(({ revision }) => revision)),
        ...(JSON.stringify(access) !== JSON.stringify(this.#access) && { access }),
        files: await writer.files(),
      };
      const { stored, bytes } = encodePoint(point, secret);
      await writer.commit(stored.name, bytes);
      this.#advance(stored, access);
      return stored;
    } finally {
      await writer.abort();
    }
  }

  #advance(head: StoredPoint, access: Manifest['access']): void {
    this.#head = head;
    this.#access = access;
    this.#isAfterGap = false;
    this.#ownsTarget = true;
    if (this.#chain === null) return;
    this.#chain.points++;
    this.#chain.storedBytes += sumOf(head.files, ({ bytes }) => bytes);
  }

  #writerOf(path: string, id: string): BackupWriter {
    const { storage, secret, writer } = this.#options;
    return new BackupWriter(folderOf(storage, path), secret, { ...writer, id });
  }

  /** Monitoring must show only a point that can be restored. */
  async #report(): Promise<void> {
    const { client, intervalMs, signal } = this.#options;
    if (this.#chain === null) return;
    const { created, keys, bytes } = this.#head!;
    const report = { created, keys, bytes, interval_ms: intervalMs };
    await client
      .request('PUT /v1/admin/last-backup', report, { signal, timeoutMs: CONTROLLER_TIMEOUT_MS })
      .catch((error: unknown) => this.#failed('monitoring may not show the newest point', error));
  }

  #isBaseDue({ order }: StoredPoint): boolean {
    const { clock, keepMs, chainLimits: limits = CHAIN_LIMITS } = this.#options;
    if (clock.monotonicMs() < this.#dueMs.base) return false;
    if (this.#chain === null) return true;
    const { baseOrder, baseBytes, points, storedBytes } = this.#chain;
    // Only whole chains can be deleted, so a chain must also end in time.
    return points > limits.points || storedBytes > Math.max(limits.bytes, baseBytes) || order - baseOrder >= keepMs / 2;
  }

  /** Runs `work` and then `#review` in the background. Returns false instead if a task is running. */
  #startTask(work: () => Promise<void>): boolean {
    if (this.#task !== null) return false;
    this.#task = work()
      .then(() => this.#review())
      .catch((error: unknown) => this.#failed('old restore points were not deleted', error))
      .finally(() => {
        this.#task = null;
      });
    return true;
  }

  async #copyBase(pinned: PinnedCut, point: StoredPoint, access: Manifest['access']): Promise<void> {
    const { clock, storage, log, onBase } = this.#options;
    const writer = this.#writerOf(baseFolder(point), point.id);
    const gaps = this.#gaps;
    log('info', 'starting a full backup');
    try {
      const manifest = await pinned.copy(writer, { access }).finally(() => pinned.release());
      const baseBytes = sumOf(manifest.files, ({ bytes }) => bytes);
      if (gaps === this.#gaps) this.#chain = { baseOrder: point.order, baseBytes, points: 1, storedBytes: 0 };
      this.#baseFailures = 0;
      await this.#report();
      onBase(manifest, folderOf(storage, baseFolder(point)).location);
    } catch (error) {
      await writer.abort();
      this.#dueMs.base = clock.monotonicMs() + Math.min(MAX_BASE_RETRY_MS, 500 * 2 ** this.#baseFailures++);
      this.#failed('the full backup has failed', error);
    }
  }

  /** Lists the target, to notice files that somebody else has deleted, and deletes what has expired. */
  async #review(): Promise<void> {
    const { clock, storage, secret, keepMs, signal, log } = this.#options;
    const [head, gaps] = [this.#head, this.#gaps];
    this.#dueMs.prune = clock.monotonicMs() + Math.min(HOUR_MS, keepMs / 4);
    if (head === null || signal.aborted) return;
    const catalog = await readCatalog(storage, secret);
    const chain = catalog.entries.findLast(({ name }) => name === head.name)?.chain;
    if (gaps === this.#gaps && this.#chain !== null) {
      this.#chain = chain === undefined ? null : sizeOf(chain);
      if (this.#chain === null) log('warn', "files of the newest points are missing; see 'quorate backup verify'");
    }
    const deleted = await prune(storage, catalog, head, keepMs, signal);
    if (deleted > 0) log('info', `expired restore points deleted: ${deleted}`);
  }
}

/** The reason for a stop that the caller has not requested. */
class Fatal extends Error {}

/** Within one cluster, the order follows cluster time, so that a wrong date cannot expire any point. */
function orderAfter(head: StoredPoint | null, { cluster_id, created, cluster_time_ms }: BackupCut): number {
  if (head === null) return Date.parse(created);
  const isSameCluster = cluster_id === head.cluster_id;
  const elapsedMs = isSameCluster
    ? cluster_time_ms - head.cluster_time_ms
    : Date.parse(created) - Date.parse(head.created);
  return head.order + Math.max(1, elapsedMs);
}

/** A node of 0.3.0 rejects the field `point`, which means nothing to the user. */
function explainOldNode(error: unknown): never {
  if (!(error instanceof QuorateError && error.code === 'invalid_body' && error.message.includes('"point"')))
    throw error;
  throw new Mismatch(
    "this node is too old for a continuous backup; upgrade all nodes and run 'quorate upgrade finalize'",
  );
}
