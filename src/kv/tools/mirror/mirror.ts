/**
 * Replicates a key prefix to another cluster, one way and asynchronously. It moves the destination from one cut of the
 * source to the next, so that a promoted destination has whole transactions. See docs/design/mirror.md.
 */

import { NEWEST_LEVEL } from '../../../shardctrl/model/feature-level.ts';
import { checkpointKey, isMirrorKey } from '../../api/data/mirror-keys.ts';
import type { BackupCut } from '../../api/index.ts';
import { cursorPrefixOf } from '../../api/watch/cursor-cluster.ts';
import { sleep } from '../../client/abort.ts';
import { hasCode, isTransient } from '../../client/errors.ts';
import type { ClientClock, QuorateClient, QuorateError } from '../../client/index.ts';
import { PinnedCut } from '../backup/create-backup.ts';
import { positionsAfter, shardGoneBack } from '../backup/points/changes.ts';
import { readClockOffset } from '../cluster-time.ts';
import { inSets } from './change-set.ts';
import { type MirrorStatus, requireNoOverlap, statusOf } from './checkpoint.ts';
import { comparePage } from './compare-page.ts';
import { Destination } from './destination.ts';
import { fromSource, originOf } from './error-origin.ts';
import { MirroredLogs, requireWholeLogs } from './mirrored-logs.ts';
import { pointChanges } from './point-changes.ts';

/** Each cut pauses the source's writes briefly, so a shorter interval would show in their latency. */
const POINT_INTERVAL_MS = 2_000;
/**
 * `not_found` means that a node has lost its view of the cut, `lock_held` that a client of the destination still holds a
 * lock with the name of a mirrored key, `quota_exceeded` that an operator has to make room at the destination, and the
 * others that a node has yet to learn of the upgrade to level 6.
 */
const TEMPORARY_REJECTIONS = [
  'not_found',
  'cursor_expired',
  'lock_held',
  'quota_exceeded',
  'read_only',
  'log_protected',
  'upgrade_required',
] as const;
const RETRY_MS = 1_000;
const REPEAT_WARNING_MS = 60_000;
/** A reading of the destination's clock is repeated if it takes longer than this. */
const CLOCK_SAMPLES = { maxMs: 200, count: 3 };
const RESET_HINT = "to replace its keys with those of the source, run 'quorate mirror reset'";
const SAME_CLUSTER = 'the source and the destination are the same cluster';
const UNPROTECTED =
  "clients can write to the destination until its upgrade is complete; see 'quorate upgrade status' there";

export interface MirrorOptions {
  /** Must not follow a restore: a full copy from a new, empty cluster would erase the destination. */
  readonly source: QuorateClient;
  readonly destination: QuorateClient;
  readonly prefix: Buffer;
  readonly clock: ClientClock;
  readonly warn: (text: string) => void;
  /** The longest time for which a cut may pause the source's writes. */
  readonly maxPauseMs?: number | undefined;
  /** Unique to this process. */
  readonly id: string;
  /** Stop when the destination has every change that was acknowledged before the start. */
  readonly once: boolean;
}

export class Mirror {
  readonly #options: MirrorOptions;
  readonly #destination: Destination;
  #logs!: MirroredLogs;
  #leased = 0;
  #sourceId: string | null = null;
  #hasConnected = false;
  /** True once this process has written the checkpoint. */
  #wasOwner = false;
  #hasWarnedUnprotected = false;
  /** True if the last point had no changes. The next cut is then first tried without a pause. */
  #isIdle = false;
  /** The destination's `limits.value_bytes`. */
  #valueBytes = 0;
  /** The destination's Unix time minus the local monotonic time. */
  #offsetMs = 0;

  constructor(options: MirrorOptions) {
    this.#options = options;
    this.#destination = new Destination(options.destination, options.prefix);
  }

  /** `applied` counts the writes and deletions of this process, and `skipped_leased` the writes with a lease. */
  get status(): MirrorStatus & { readonly applied: number; readonly skipped_leased: number } {
    const { checkpoint, applied } = this.#destination;
    return { ...statusOf(checkpoint, this.#options.clock.wallMs()), applied, skipped_leased: this.#leased };
  }

  /**
   * Runs until `signal` aborts, and then rejects with its reason. Once it has reached both clusters, it waits out
   * their outages.
   * @throws Error if the destination has other data, was promoted or was taken over, or if a request is rejected
   */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, warn } = this.#options;
    let warned = { cause: '', atMs: 0 };
    for (;;) {
      try {
        await this.#resume(signal);
        return await this.#replicate(signal);
      } catch (error) {
        const mayPass = isTransient(error) || TEMPORARY_REJECTIONS.some((code) => hasCode(error, code));
        if (!this.#hasConnected || !mayPass) throw error;
        const { code, message } = error as QuorateError;
        const origin = originOf(error as Error);
        // The message names a node, so it changes from one retry to the next.
        const cause = `${origin} ${code}`;
        if (cause !== warned.cause || clock.monotonicMs() - warned.atMs >= REPEAT_WARNING_MS) {
          warned = { cause, atMs: clock.monotonicMs() };
          warn(`${origin}: ${message}; retrying`);
        }
      }
      await sleep(clock, RETRY_MS, signal);
    }
  }

  /** Takes over the checkpoint, and finishes or discards the point that was in progress. */
  async #resume(signal: AbortSignal): Promise<void> {
    const { source, prefix, id } = this.#options;
    const destination = this.#destination;
    // A process with the wrong source or token must not displace one that works.
    if (this.#sourceId === null) {
      await source.listPage({ prefix, keysOnly: true, pageSize: 1, atomic: false }).catch(explainDenial);
      await requireWholeLogs(source, prefix);
      const pinned = await this.#cut(signal);
      await pinned.release();
      this.#sourceId = pinned.cut.cluster_id;
    }
    if (!(await destination.load())) await this.#requireUnused();
    this.#hasConnected = true;
    // What the last attempt has read from the source may not have reached the destination.
    this.#forgetLogs();
    const { promoted, owner } = destination.checkpoint;
    if (promoted) throw new Error('the destination has been promoted and may have newer writes; stop this mirror');
    if (this.#wasOwner && owner !== null && owner !== id)
      throw new Error('another mirror of this prefix has taken over the destination');
    this.#requireSource(this.#sourceId);
    await destination.discardIncomplete();
    await destination.commit([], { owner: id, source: this.#sourceId, cursor: undefined });
    this.#wasOwner = true;
    await destination.applyStaged();
    await this.#requireTwoClusters();
    this.#valueBytes = (await this.#options.destination.admin.request('GET /v1/limits', {})).value_bytes;
  }

  #forgetLogs(): void {
    // The prefix is read-only from feature level 6, which also brings stamps. Each such upgrade starts a full copy.
    this.#logs = new MirroredLogs(this.#options.prefix, this.#destination.checkpoint.protection !== null);
  }

  /** Otherwise, swapping the two clusters on the command line would delete the source's data. */
  async #requireUnused(): Promise<void> {
    const { destination, prefix } = this.#options;
    await requireNoOverlap(destination, prefix);
    for await (const { key } of destination.list({ prefix, keysOnly: true, atomic: false })) {
      if (!isMirrorKey(key)) throw this.#refusal('the destination already has keys under this prefix');
    }
  }

  /** A new, empty cluster at the address of a lost source must not erase the only remaining copy. */
  #requireSource(clusterId: string): void {
    const { source = clusterId, cursor } = this.#destination.checkpoint;
    if (source !== clusterId || (cursor && !cursor.startsWith(cursorPrefixOf(clusterId))))
      throw this.#refusal('the destination mirrors another cluster');
  }

  /** Advises a reset only if it can help. Equal ids alone are no reason to refuse: a copy of a cluster's disks has its id. */
  #refusal(problem: string): Error {
    const isSame = this.#options.destination.clusterId === this.#sourceId;
    return new Error(`${problem}; ${isSame ? SAME_CLUSTER : RESET_HINT}`);
  }

  /** A mirror of a cluster into itself would copy its own writes forever. */
  async #requireTwoClusters(): Promise<void> {
    const { source, destination, prefix, id } = this.#options;
    const key = checkpointKey(prefix);
    const atSource = await source.get(key).catch((error) => {
      if (!hasCode(error, 'permission_denied')) fromSource(error);
    });
    if (!atSource?.value.includes(id)) return;
    await destination.delete(key);
    throw new Error(SAME_CLUSTER);
  }

  /** Alternates between points and pages of the full copy, so that the history cannot expire during a long copy. */
  async #replicate(signal: AbortSignal): Promise<void> {
    const { clock, once } = this.#options;
    for (;;) {
      const dueMs = clock.monotonicMs() + POINT_INTERVAL_MS;
      await this.#applyPoint(signal);
      if (!this.#destination.checkpoint.consistent) await this.#copyPages(signal);
      else if (once) return;
      else await sleep(clock, Math.max(0, dueMs - clock.monotonicMs()), signal);
    }
  }

  async #cut(signal: AbortSignal): Promise<PinnedCut> {
    const { source: client, clock, maxPauseMs } = this.#options;
    const point = this.#isIdle ? 'idle' : 'busy';
    const cut = await client.admin
      .request('POST /v1/admin/backups', { point, max_pause_ms: maxPauseMs }, { signal })
      .catch(explainDenial);
    if (cut.level > NEWEST_LEVEL)
      throw new Error(`the source has feature level ${cut.level}; use a newer version of quorate`);
    return new PinnedCut({ client, clock, signal }, cut);
  }

  /** Brings the destination to a new cut, or starts a full copy if the changes since the last one are unknown. */
  async #applyPoint(signal: AbortSignal): Promise<void> {
    const destination = this.#destination;
    const { applied } = destination;
    const protection = await this.#protect();
    await this.#readClock();
    const startMs = this.#options.clock.wallMs();
    const pinned = await this.#cut(signal);
    try {
      this.#requireSource(pinned.cut.cluster_id);
      // The source's changes would not remove what clients have written before the protection began.
      const mayHaveStrays = protection !== null && protection !== destination.checkpoint.protection;
      if (mayHaveStrays) await this.#beginCopy(pinned.cut, protection, 'clients may have written to the destination');
      else if (!(await this.#receivePoint(pinned, startMs)))
        await this.#beginCopy(pinned.cut, protection, 'cannot continue from the checkpoint');
    } finally {
      await pinned.release();
    }
    await destination.applyStaged();
    this.#isIdle = destination.applied === applied;
  }

  async #protect(): Promise<string | null> {
    const protection = await this.#destination.protect();
    if (protection === null && !this.#hasWarnedUnprotected) this.#options.warn(UNPROTECTED);
    this.#hasWarnedUnprotected = protection === null;
    return protection;
  }

  /** Returns false if the source's history does not lead from the checkpoint to the cut. */
  async #receivePoint(pinned: PinnedCut, startMs: number): Promise<boolean> {
    const { prefix } = this.#options;
    const { positions: since, copy_from: copyFrom, complete_until_ms: earlierMs } = this.#destination.checkpoint;
    if (since === null || shardGoneBack(pinned.cut, since) !== undefined) return false;
    // Pages of the full copy are newer than the last point. Each key in which they differ from it has changed since, so
    // the first cut after the last page makes all keys agree.
    const consistent = copyFrom === null;
    const progress = {
      positions: positionsAfter(pinned.cut, since),
      consistent,
      complete_until_ms: consistent ? startMs : earlierMs,
    };
    const changes = pointChanges(pinned, {
      prefix,
      since,
      cutMs: this.#nowMs(),
      logs: this.#logs,
      onLeased: () => this.#leased++,
    });
    try {
      await this.#destination.receive(inSets(changes, this.#valueBytes), progress, this.#valueBytes);
      return true;
    } catch (error) {
      if (hasCode(error, 'cursor_expired')) return false;
      throw error;
    }
  }

  async #beginCopy({ positions }: BackupCut, protection: string | null, cause: string): Promise<void> {
    const { prefix, warn } = this.#options;
    const { checkpoint } = this.#destination;
    if (checkpoint.positions !== null || checkpoint.complete_until_ms !== null)
      warn(`${cause}; comparing all keys, during which the destination is not consistent`);
    await this.#destination.discardIncomplete();
    const copy = { positions, protection, consistent: false, copy_from: prefix.toString('base64') };
    await this.#destination.commit([], copy);
    this.#forgetLogs();
  }

  /** Continues the full copy for one interval. */
  async #copyPages(signal: AbortSignal): Promise<void> {
    const { clock } = this.#options;
    const endMs = clock.monotonicMs() + POINT_INTERVAL_MS;
    const destination = this.#destination;
    while (destination.checkpoint.copy_from !== null && clock.monotonicMs() < endMs) {
      signal.throwIfAborted();
      const start = Buffer.from(destination.checkpoint.copy_from, 'base64');
      const { changes, next, leased } = await comparePage(this.#options, start, this.#nowMs, this.#logs);
      this.#leased += leased;
      for await (const set of inSets(changes, this.#valueBytes)) await destination.apply(set);
      await destination.commit([], { copy_from: next?.toString('base64') ?? null });
    }
  }

  /** The clocks of the two clusters need not agree. A delay makes the offset too large, so that no key expires early. */
  async #readClock(): Promise<void> {
    const { destination, clock } = this.#options;
    this.#offsetMs = Number.POSITIVE_INFINITY;
    for (let sample = 0; sample < CLOCK_SAMPLES.count; sample++) {
      const { minMs, maxMs } = await readClockOffset(destination, () => clock.monotonicMs());
      this.#offsetMs = Math.min(this.#offsetMs, maxMs);
      if (maxMs - minMs <= CLOCK_SAMPLES.maxMs) return;
    }
  }

  /** Returns the Unix time by the destination's clock. */
  readonly #nowMs = (): number => Math.ceil(this.#options.clock.monotonicMs() + this.#offsetMs);
}

function explainDenial(error: unknown): never {
  if (!hasCode(error, 'permission_denied')) fromSource(error);
  throw new Error(
    `the source's token needs the role 'backup' and a role that reads the prefix: ${(error as Error).message}`,
  );
}
