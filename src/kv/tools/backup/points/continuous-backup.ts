/**
 * Writes a restore point per interval. Beside that, one background task at a time copies a new base and deletes what has
 * expired, and another checks the stored files. All state comes from the target.
 * See "Restore points" in docs/design/backup.md.
 */

import { NEWEST_LEVEL } from '../../../../shardctrl/model/feature-level.ts';
import { overdueAfterMs } from '../../../api/admin/backup.ts';
import type { BackupCut } from '../../../api/index.ts';
import { childController, ignore, sleep } from '../../../client/abort.ts';
import { QuorateError } from '../../../client/errors.ts';
import { BackupWriter, type WriterOptions } from '../archive/backup-writer.ts';
import { sha256 } from '../archive/cipher.ts';
import { KeyError, MANIFEST_FILE, type Manifest } from '../archive/manifest.ts';
import { BackupError, CredentialsError, folderOf, type Storage, StorageError } from '../archive/target.ts';
import { readSettings } from '../cluster-settings.ts';
import { type CreateOptions, PinnedCut, sumOf } from '../create-backup.ts';
import { type Catalog, type Chain, readCatalog } from './catalog.ts';
import { type Corruption, checkEndedChain, markCorruption } from './chain-check.ts';
import { changedRecords, interleave, positionsAfter, shardGoneBack } from './changes.ts';
import { type ChainLimits, type ChainSize, OpenChain, sizeOf } from './open-chain.ts';
import {
  encodeOwner,
  isSameOwner,
  NOT_OWNER_ADVICE,
  OWNER_FILE,
  type Owner,
  type Ownership,
  readOwnerFile,
  readOwnership,
  whyNotOwner,
} from './ownership.ts';
import {
  baseFolder,
  corruptionMarker,
  encodePoint,
  HOUR_MS,
  parseName,
  pointFolder,
  readPoint,
  type StoredPoint,
} from './point-file.ts';
import { prune } from './prune.ts';
import { CONTROLLER_TIMEOUT_MS, StatusReporter } from './status-reporter.ts';

const MAX_RETRY_MS = 5_000;
const MAX_BASE_RETRY_MS = 600_000;
/** The first point of a run waits this long for the check of its chain. A longer check continues beside the points. */
const START_CHECK_MS = 3_000;
/** Allows for a rotation in which the old credentials of the storage end shortly before the new ones arrive. */
const CREDENTIALS_GRACE_MS = 30_000;
const FATAL_CODES = ['unauthenticated', 'permission_denied', 'wrong_cluster', 'upgrade_required', 'invalid_body'];

export interface FollowOptions extends Pick<CreateOptions, 'client' | 'clock' | 'maxPauseMs' | 'signal'> {
  readonly storage: Storage;
  readonly secret: Buffer | null;
  readonly intervalMs: number;
  readonly keepMs: number;
  /** Whether to store roles and token hashes. */
  readonly access: boolean;
  readonly onPoint: (point: StoredPoint, isRestorable: boolean) => void;
  readonly onBase: (manifest: Manifest, location: string) => void;
  readonly log: (level: 'info' | 'warn', message: string) => void;
  readonly chainLimits?: ChainLimits;
  readonly writer?: WriterOptions;
}

/** The cluster does not fit the target or this build, which no retry can change. */
class Mismatch extends BackupError {}

const baseRetryMs = (failures: number): number => Math.min(MAX_BASE_RETRY_MS, 500 * 2 ** failures);

export class ContinuousBackup {
  readonly #options: FollowOptions & { readonly signal: AbortSignal };
  readonly #stop: AbortController;
  readonly #status: StatusReporter;
  /** Null unless this cluster has been admitted as the owner since the last `#load`. */
  #owner: Owner | null = null;
  /** New points sort after all earlier points, also those of other clusters. Null for a new target. */
  #minOrder: number | null = null;
  /** The owner's newest point. The next one continues it, unless `#isAfterGap`. */
  #head: StoredPoint | null = null;
  #isAfterGap = true;
  /** Counts the gaps, so that a background task can tell that its findings are outdated. */
  #gaps = 0;
  /** Null while the head cannot be restored. */
  #chain: OpenChain | null = null;
  /** The roles and tokens of the head, if this process has written it. */
  #access: Manifest['access'] | undefined;
  /** The last settings that this process has read. */
  #settings: Manifest['settings'];
  #areSettingsOutdated = false;
  /** Ends the wait for the next point. */
  #wake = new AbortController();
  #task: Promise<void> | null = null;
  #isClusterDown = false;
  #baseFailures = 0;
  /** The number of chains that were corrupt since a check last passed. */
  #corruptChains = 0;
  /** True once the target has a point of this cluster. Even if it is full, it is then retried and pruned. */
  #ownsTarget = false;
  /** The monotonic time since which every point has failed because of the storage's credentials. */
  #rejectedSinceMs: number | null = null;
  /** Monotonic times. */
  readonly #dueMs = { base: 0, prune: 0 };

  constructor(options: FollowOptions) {
    this.#stop = childController(options.signal);
    this.#options = { ...options, signal: this.#stop.signal };
    this.#status = new StatusReporter(options.client, this.#stop.signal, (error) =>
      this.#failed('monitoring may be out of date', error),
    );
  }

  /**
   * Resolves once the signal has aborted. Outlasts outages of the cluster and, once it has a point, of the storage.
   * @throws QuorateError or BackupError if the token, the storage's credentials, the key or the target is wrong
   */
  async run(): Promise<void> {
    const { clock, intervalMs, signal } = this.#options;
    while (!signal.aborted) {
      const startMs = clock.monotonicMs();
      let delayMs = intervalMs;
      try {
        await this.#takePoint((await this.#isTargetUnchanged()) ? null : await this.#load());
        this.#rejectedSinceMs = null;
      } catch (error) {
        this.#stopIfStillRejected(error);
        this.#failed('no restore point was written', error);
        delayMs = Math.min(intervalMs, MAX_RETRY_MS);
      }
      if (this.#owner !== null && startMs >= this.#dueMs.prune) this.#startTask(async () => {});
      this.#wake = childController(signal);
      await sleep(clock, Math.max(0, startMs + delayMs - clock.monotonicMs()), this.#wake.signal).catch(ignore);
      this.#wake.abort();
    }
    await this.#task;
    if (signal.reason instanceof Fatal) throw signal.reason.cause;
  }

  /** Only points count. Credentials that may not delete old files are no reason to stop backing up. */
  #stopIfStillRejected(error: unknown): void {
    const nowMs = this.#options.clock.monotonicMs();
    this.#rejectedSinceMs = error instanceof CredentialsError ? (this.#rejectedSinceMs ?? nowMs) : null;
    if (nowMs - (this.#rejectedSinceMs ?? nowMs) < CREDENTIALS_GRACE_MS) return;
    const what = `giving up after ${CREDENTIALS_GRACE_MS / 1_000} s without valid credentials for the storage`;
    this.#stop.abort(new Fatal(what, { cause: new CredentialsError(`${what}: ${(error as Error).message}`) }));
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

  async #load(): Promise<Ownership> {
    const { storage, secret } = this.#options;
    this.#owner = null;
    this.#beginGap();
    // Listing a large target is costly, so it is not repeated until the cluster is back.
    if (this.#isClusterDown) await (await this.#cut()).release();
    if ((await storage.get(MANIFEST_FILE)) !== null)
      throw new Mismatch(`${storage.location} already holds a single backup; choose another location`);
    return readOwnership(storage, secret, await readCatalog(storage, secret));
  }

  /**
   * The target may have been taken over, emptied or unmounted, or another writer may have pruned it while this one was
   * stalled.
   */
  async #isTargetUnchanged(): Promise<boolean> {
    const { storage, log } = this.#options;
    if (this.#head === null || this.#owner === null) return false;
    const stored = await storage.get(pointFolder(this.#head.order) + this.#head.name);
    if (stored === null) log('warn', `the newest restore point has disappeared from ${storage.location}`);
    return stored !== null && sha256(stored) === this.#head.sha256 && this.#isStillOwner();
  }

  async #isStillOwner(): Promise<boolean> {
    const { storage, log } = this.#options;
    return isSameOwner(await readOwnerFile(storage, (problem) => log('warn', problem)), this.#owner!);
  }

  /** Throws `Mismatch` unless the cluster owns the target or the target is new. Then finds the point to continue. */
  async #admit(ownership: Ownership, pinned: PinnedCut): Promise<void> {
    const { storage, access, log } = this.#options;
    const { owner, newest, lastPoints, catalog } = ownership;
    const { id, cluster_id } = pinned.cut;
    const reason = await whyNotOwner(ownership, pinned).catch((error: unknown) => {
      // A backup without roles and tokens must be possible while the controller has no majority.
      if (access || !(error instanceof QuorateError) || FATAL_CODES.includes(error.code)) throw error;
      log('warn', `cannot rule out that this cluster is a copy of the target's owner: ${error.message}`);
      return null;
    });
    if (reason !== null) throw new Mismatch(`${storage.location} ${reason}; ${NOT_OWNER_ADVICE}`);
    const isEmptied = this.#head?.cluster_id === cluster_id && newest === null;
    this.#ownsTarget ||= owner !== null;
    this.#head = newest?.point ?? null;
    const last = catalog.entries.at(-1);
    this.#minOrder = last === undefined ? null : last.order + 1;
    if (isEmptied) await this.#status.withdraw(null);
    const chain = last === undefined || lastPoints.has(last.chain) ? newest?.chain : last.chain;
    if (chain !== undefined) await this.#resume(chain, catalog);
    this.#owner = owner ?? { id: id.slice(0, 16), cluster_id, generation: 0 };
    const recorded = await readOwnerFile(storage, (problem) => log('warn', `${problem}; writing it again`));
    if (this.#owner.generation > (recorded?.generation ?? -1)) await storage.put(OWNER_FILE, encodeOwner(this.#owner));
  }

  /** Continues the chain of an earlier run, unless it cannot be restored. */
  async #resume(chain: Chain, { bases }: Catalog): Promise<void> {
    const { storage, secret, clock, log } = this.#options;
    const { name, span } = chain.entries.at(-1)!;
    const head = this.#head;
    if (name !== head?.name) {
      const error = await readPoint(storage, name, secret).then(ignore, (error: Error) => error);
      if (!error || error instanceof StorageError) throw error ?? new StorageError(`two reads of ${name} differ`);
      return this.#reportCorruption({ problem: error.message, restorable: null, marker: corruptionMarker(name) });
    }
    // An earlier run was stopped during its first base, which is no corruption.
    const hadBase = head.had_base || bases.get(baseFolder(parseName(chain.entries[0]!.name)!))?.hasManifest;
    if (!hadBase) return;
    this.#isAfterGap = false;
    const checked = this.#openChain(sizeOf(chain), false);
    await Promise.race([checked, sleep(clock, START_CHECK_MS, this.#stop.signal).catch(ignore)]);
    // A chain that is marked as corrupt is not continued, even if its files have been repaired.
    if (span === null) this.#beginGap();
    if (this.#chain === null) return;
    const check = this.#chain.isTrusted ? '' : '; its files are still being checked';
    log('info', `continuing after the restore point of ${head.created}${check}`);
  }

  /** Makes a chain the head's, and checks it for as long as it is. Resolves when the chain is trusted or has ended. */
  #openChain(size: ChainSize, isTrusted: boolean): Promise<void> {
    this.#chain?.end();
    const chain = new OpenChain(size, isTrusted, {
      ...this.#options,
      headName: () => this.#head!.name,
      onIntact: async (wasTrusted) => {
        this.#corruptChains = 0;
        // With a long interval, the next point and its report may be hours away.
        if (!wasTrusted && this.#owner !== null) await this.#report();
      },
      onCorrupt: (corruption) => this.#reportCorruption(corruption),
      onError: (error) => this.#failed('the restore points were not checked', error),
    });
    this.#chain = chain;
    return new Promise((resolve) => void chain.keepChecking(resolve).then(resolve));
  }

  /** Ends the head's chain, so that the next point gets a new base. */
  async #reportCorruption(corruption: Corruption): Promise<void> {
    const { clock } = this.#options;
    this.#beginGap();
    // Storage that corrupts every chain must not be filled with full backups.
    if (this.#corruptChains++ > 0) this.#dueMs.base = clock.monotonicMs() + baseRetryMs(this.#corruptChains);
    else this.#wake.abort();
    await Promise.all([
      markCorruption(this.#options, corruption, 'the newest restore points are corrupt, so a new base follows'),
      this.#status.withdraw(corruption.restorable),
    ]);
  }

  #beginGap(reason?: string): void {
    if (reason && !this.#isAfterGap) this.#options.log('warn', `gap after ${this.#head!.created}: ${reason}`);
    this.#isAfterGap = true;
    this.#gaps++;
    this.#chain?.end();
    this.#chain = null;
    this.#access = undefined;
  }

  async #cut(): Promise<PinnedCut> {
    const { client, maxPauseMs, signal } = this.#options;
    const point = this.#head?.files.some(({ shard }) => shard === 'changes') ? 'busy' : 'idle';
    this.#isClusterDown = true;
    const cut = await client.admin.request('POST /v1/admin/backups', { max_pause_ms: maxPauseMs, point }, { signal });
    this.#isClusterDown = false;
    return new PinnedCut(this.#options, cut);
  }

  /** @param loaded the state of the target before the cut, if the cluster has yet to be admitted */
  async #takePoint(loaded: Ownership | null): Promise<void> {
    const { onPoint } = this.#options;
    const pinned = await this.#cut();
    const { cut } = pinned;
    let isBase = false;
    try {
      if (cut.level > NEWEST_LEVEL)
        throw new Mismatch(`the cluster has feature level ${cut.level}; use a newer version of quorate`);
      if (loaded !== null) await this.#admit(loaded, pinned);
      this.#checkContinuity(cut);
      const [access, receipt] = await Promise.all([this.#readAccess(), this.#storeReceipt(cut), this.#readSettings()]);
      const head = await this.#write(pinned, access, receipt).catch((error: unknown) => {
        if (!(error instanceof QuorateError && error.code === 'cursor_expired')) throw error;
        this.#beginGap('the change history has expired, or was ended by a restore or a recovery');
        return this.#write(pinned, access, receipt);
      });
      onPoint(head, this.#chain?.isTrusted === true);
      isBase = this.#isBaseDue(head) && this.#startTask(() => this.#copyBase(pinned, head, access));
    } finally {
      if (!isBase) await pinned.release();
    }
    await this.#report();
  }

  #checkContinuity(cut: BackupCut): void {
    if (cut.cluster_id !== this.#owner!.cluster_id) {
      this.#owner = null;
      this.#settings = undefined;
      throw new BackupError(`the endpoints now lead to cluster ${cut.cluster_id}`);
    }
    const behind = this.#head && shardGoneBack(cut, this.#head.positions);
    if (behind) this.#beginGap(`the log of ${behind} has gone back`);
  }

  /** The order follows the owner's cluster time, so that a wrong date, also of a new owner, cannot expire any point. */
  #orderOf({ created, cluster_time_ms }: BackupCut): number {
    const head = this.#head;
    if (head === null) return this.#minOrder ?? Date.parse(created);
    return Math.max(this.#minOrder ?? 0, head.order + Math.max(1, cluster_time_ms - head.cluster_time_ms));
  }

  /** Resolves to the receipt for the point of a cut, or to the previous one if the cluster cannot store it. */
  async #storeReceipt(cut: BackupCut): Promise<Owner['receipt']> {
    const { client, signal } = this.#options;
    const previous = (this.#head ?? this.#owner!).receipt;
    const receipt = { id: (previous ?? this.#owner!).id, order: this.#orderOf(cut) };
    const options = { signal, timeoutMs: CONTROLLER_TIMEOUT_MS };
    return client.admin.request('PUT /v1/admin/backup-receipt', receipt, options).catch(() => previous);
  }

  async #readAccess(): Promise<Manifest['access']> {
    const { client, access, signal, log } = this.#options;
    const known = this.#access;
    if (!access) return null;
    if (known === undefined) return client.admin.exportAccess({ signal });
    return client.admin.exportAccess({ signal, timeoutMs: CONTROLLER_TIMEOUT_MS }).catch((error: unknown) => {
      if (!(error instanceof QuorateError) || FATAL_CODES.includes(error.code)) throw error;
      log('warn', `keeping the roles and tokens of the previous point: ${error.message}`);
      return known;
    });
  }

  /** Points continue with the last known settings, because the keys matter more. */
  async #readSettings(): Promise<void> {
    const { client, access, signal, log } = this.#options;
    // The first point of a chain waits for the controller anyway, for the roles and tokens.
    const limit = access && this.#access === undefined ? {} : { timeoutMs: CONTROLLER_TIMEOUT_MS };
    try {
      this.#settings = await readSettings(client, { signal, ...limit });
      this.#areSettingsOutdated = false;
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      if (!this.#areSettingsOutdated)
        log('warn', `the restore points lack the current settings until those can be read: ${error.message}`);
      this.#areSettingsOutdated = true;
    }
  }

  /** Stores the point of a cut, and makes it the head. */
  async #write(pinned: PinnedCut, access: Manifest['access'], receipt: Owner['receipt']): Promise<StoredPoint> {
    const { storage, secret, intervalMs, keepMs } = this.#options;
    const { cut } = pinned;
    const { cluster_id, level, created, cluster_time_ms, shards } = cut;
    const previous = this.#isAfterGap ? null : this.#head;
    const [id, order] = [cut.id.slice(0, 16), this.#orderOf(cut)];
    const writer = this.#writerOf(pointFolder(order), id);
    try {
      if (previous !== null) {
        await writer.part('changes', changedRecords(pinned, previous.positions));
        await writer.part('leases', interleave(shards.map((part) => pinned.pages(part, 'leases'))));
      }
      const positions = positionsAfter(cut, previous?.positions);
      const point = {
        ...{ id, cluster_id, level, created, cluster_time_ms, order, positions },
        interval_ms: intervalMs,
        keep_ms: keepMs,
        generation: this.#owner!.generation,
        ...(receipt && { receipt }),
        previous: previous && { name: previous.name, sha256: previous.sha256 },
        is_late: previous !== null && order - previous.order > overdueAfterMs(previous.interval_ms),
        had_base: this.#chain !== null,
        keys: sumOf(shards, ({ keys }) => keys),
        bytes: sumOf(shards, ({ bytes }) => bytes),
        revision: Math.max(...shards.map(({ revision }) => revision)),
        ...(JSON.stringify(access) !== JSON.stringify(this.#access) && { access }),
        ...(this.#settings && { settings: this.#settings }),
        files: await writer.files(),
      };
      const { stored, bytes } = encodePoint(point, secret);
      if (!(await this.#isStillOwner())) throw new BackupError(`the owner of ${storage.location} has changed`);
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
    this.#chain?.add(head);
  }

  #writerOf(path: string, id: string): BackupWriter {
    const { storage, secret, writer } = this.#options;
    return new BackupWriter(folderOf(storage, path), secret, { ...writer, id });
  }

  /** Monitoring must show only a point that can be restored. */
  #report(): Promise<void> {
    return this.#status.report(this.#chain?.isTrusted ? this.#head : null);
  }

  #isBaseDue({ order }: StoredPoint): boolean {
    const { clock, keepMs, chainLimits } = this.#options;
    if (clock.monotonicMs() < this.#dueMs.base) return false;
    return this.#chain === null || this.#chain.isFullAt(order, keepMs, chainLimits);
  }

  /** Runs `work` and then `#review` in the background. Returns false instead if a task is running. */
  #startTask(work: () => Promise<void>): boolean {
    if (this.#task !== null) return false;
    this.#task = work()
      .then(() => this.#review())
      .catch((error: unknown) => this.#failed('old restore points were not deleted', error))
      .finally(() => {
        this.#task = null;
        // A new base could not start during this task, and with a long interval the next point is far off.
        if (this.#chain === null && this.#corruptChains === 1 && this.#baseFailures === 0) this.#wake.abort();
      });
    return true;
  }

  async #copyBase(pinned: PinnedCut, point: StoredPoint, access: Manifest['access']): Promise<void> {
    const { clock, storage, log, onBase } = this.#options;
    const writer = this.#writerOf(baseFolder(point), point.id);
    const gaps = this.#gaps;
    log('info', 'starting a full backup');
    try {
      const manifest = await pinned.copy(writer, { access, settings: point.settings }).finally(() => pinned.release());
      const baseBytes = sumOf(manifest.files, ({ bytes }) => bytes);
      if (gaps === this.#gaps)
        void this.#openChain({ baseOrder: point.order, baseBytes, points: 1, storedBytes: 0 }, true);
      this.#baseFailures = 0;
      await this.#report();
      onBase(manifest, folderOf(storage, baseFolder(point)).location);
    } catch (error) {
      await writer.abort();
      this.#dueMs.base = clock.monotonicMs() + baseRetryMs(this.#baseFailures++);
      this.#failed('the full backup has failed', error);
    }
  }

  /** Lists the target, to notice files that somebody else has deleted, and deletes what has expired. */
  async #review(): Promise<void> {
    const { clock, storage, secret, keepMs, signal, log } = this.#options;
    const [head, open] = [this.#head, this.#chain];
    this.#dueMs.prune = clock.monotonicMs() + Math.min(HOUR_MS, keepMs / 4);
    if (head === null || this.#owner === null || signal.aborted) return;
    const catalog = await readCatalog(storage, secret);
    const chain = catalog.entries.findLast(({ name }) => name === head.name)?.chain;
    if (open !== null && chain?.base) open.size = sizeOf(chain);
    else if (open !== null && !(await open.check('fast'))) return;
    const isIntact = (candidate: Chain): Promise<boolean> =>
      open !== null && candidate === chain ? open.check('fast') : checkEndedChain(this.#options, candidate);
    const deleted = await prune({ ...this.#options, isIntact }, catalog, head);
    if (deleted > 0) log('info', `expired restore points deleted: ${deleted}`);
  }
}

/** The reason for a stop that the caller has not requested. */
class Fatal extends Error {}
