/**
 * Compares a prefix or a key of a backup with a live cluster, and undoes the differences with conditional writes. See
 * "Restoring a prefix" in docs/design/backup.md.
 */

import { createHash } from 'node:crypto';
import type { KvRecord } from '../../api/data/keys.ts';
import { consumerOf, entryKey, logNameFault, logOf } from '../../api/data/log-keys.ts';
import { isMirrorKey } from '../../api/data/mirror-keys.ts';
import { formatStamp, parseStamp } from '../../api/format/log-stamp.ts';
import { keyOfPageRecord, nameOfPageRecord, rowOfPageRecord } from '../../api/format/page-codec.ts';
import { decodeRecord } from '../../api/format/record-codec.ts';
import { MAX_EXPIRES_AT_MS } from '../../api/limits/cluster-limits.ts';
import { quotedKey } from '../../api/text/key-json.ts';
import { OutcomeUnknown, QuorateError } from '../../client/errors.ts';
import type { ListedPage, QuorateClient } from '../../client/index.ts';
import { readClockOffset } from '../cluster-time.ts';
import { DestinationLimits } from '../destination-limits.ts';
import { BulkWriter } from '../import/bulk-writer.ts';
import type { Item, Outcome, Removal } from '../import/items.ts';
import { untimedStampOf } from '../import/log-writer.ts';
import { counterOf, isCounterStamp, readListed } from '../logs/counters.ts';
import { LogFinder } from '../logs/log-finder.ts';
import { rewindingWrites } from '../logs/unstamped-logs.ts';
import type { Restorable } from './archive/backup-reader.ts';
import { namesOf, type Selection } from './archive/name-range.ts';
import { LiveLogs, type Verdict } from './live-logs.ts';
import type { RestoreJournal } from './restore-journal.ts';

/** The memory for live keys. A prefix with more is compared in several ranges. */
const RANGE_BYTES = 64 * 1024 * 1024;
const LIVE_KEY_OVERHEAD_BYTES = 220;
const PAGE_KEYS = 1_000;
/** Covers the differences between the nodes' clocks. The duration of the requests is added. */
const EXPIRY_TOLERANCE_MS = 1_000;

/** A key is only in the backup, has another value, content type or expiry, or is only in the cluster. */
export type Difference = 'missing' | 'changed' | 'added';

/**
 * - `conflict`: the key has changed since this run or the first one compared it.
 * - `kept`: it differs, but `keepExisting` is set, or it is the counter of a log, which is never lowered, a consumer,
 *   or an entry that differs only in its expiry.
 * - `diverged`: the cluster has another log of that name, or has continued the log differently.
 * - `leased`: it has a lease in the backup or in the cluster.
 * - `expired`: its value in the backup has expired.
 */
export type SkipReason = 'conflict' | 'kept' | 'diverged' | 'leased' | 'expired';

export interface PrefixOptions {
  readonly client: QuorateClient;
  readonly selection: Selection;
  /** Write only the missing keys. */
  readonly keepExisting?: boolean;
  /** Also delete the added keys. */
  readonly exact?: boolean;
  /** Count the writes as if they had succeeded, but send none. */
  readonly dryRun?: boolean;
  /** Protects what clients have written since the first run. Without it, this run counts as the first. */
  readonly journal?: RestoreJournal;
  readonly monotonicMs: () => number;
  /** Receives each key that differs, and each that is skipped. It must copy a key to keep it. */
  readonly onKey?: (finding: Difference | SkipReason, key: Buffer) => void;
  readonly onProgress?: (counts: PrefixCounts) => void;
  readonly rangeBytes?: number;
}

/** Numbers of keys. `saved` counts the selected keys of the backup, and `listed` those of the cluster. */
export type PrefixCounts = Record<
  Difference | SkipReason | 'saved' | 'listed' | 'unchanged' | 'restored' | 'deleted',
  number
>;

interface LiveKey {
  readonly revision: string;
  /** Of the content type and the value. Null if the key has a lease. */
  readonly digest: string | null;
  /** The value as the last position of a log, or null if the key cannot be a counter. */
  readonly last: bigint | null;
  /** The Unix times between which the key expires, or null if it never does. */
  readonly expiry: readonly [earliestMs: number, latestMs: number] | null;
}

const digestOf = (contentType: string | null, value: Uint8Array): string =>
  createHash('sha256').update(`${contentType}\n`).update(value).digest('binary');

const expiresAlike = ({ expiry }: LiveKey, atMs: number | undefined): boolean =>
  expiry === null ? atMs === undefined : atMs !== undefined && expiry[0] <= atMs && atMs <= expiry[1];

/** Without the copies, each queued write would keep its whole file in memory. */
const detached = (item: Item): Item => ({ ...item, key: Buffer.from(item.key), value: Buffer.from(item.value) });

function namingKey(error: Error, { key, value }: Item | Removal): Error {
  const detail = `cannot ${value === null ? 'delete' : 'restore'} ${quotedKey(key)}: ${error.message}`;
  if (error instanceof OutcomeUnknown) return new OutcomeUnknown(detail, null);
  return error instanceof QuorateError ? new QuorateError({ ...error.problem, detail }) : new Error(detail);
}

/**
 * The backup must have been verified. After a failure, another call writes only what still differs.
 * @throws Error before the first write, and also in a dry run, if a key that must be written exceeds a limit
 */
export async function restorePrefix(backup: Restorable, options: PrefixOptions): Promise<PrefixCounts> {
  const { client, monotonicMs, dryRun, onKey: _, ...rest } = options;
  const limits = await DestinationLimits.read(client);
  // Only a comparison shows which keys will be written. A large value that has not changed is no obstacle.
  if (!dryRun && limits.mayReject(backup.largestValueBytes))
    await restorePrefix(backup, { ...rest, client, monotonicMs, dryRun: true });
  // The local clock may be wrong. So may the backup's date, which then counts as the present, as in a full restore.
  const { minMs, maxMs, unixMs } = await readClockOffset(client, monotonicMs);
  return new PrefixRestore(options, limits, {
    earliestMs: () => monotonicMs() + minMs,
    latestMs: () => monotonicMs() + maxMs,
    backupAheadMs: Math.max(0, Date.parse(backup.manifest.created) - unixMs),
  }).run(backup);
}

async function savedRecord(backup: Restorable, bytes: Buffer): Promise<KvRecord | null> {
  for await (const records of backup.records(undefined, namesOf({ kind: 'key', bytes })))
    for (const record of records) return decodeRecord(rowOfPageRecord(record));
  return null;
}

/** Like `readLogEnd`, for a backup. */
async function hasLog(backup: Restorable, log: Buffer): Promise<boolean> {
  const counter = await savedRecord(backup, log);
  const last = counter && counterOf({ key: log, value: counter.value });
  if (counter === null || last === null) return false;
  return counter.stamp?.isCounter ?? (await savedRecord(backup, entryKey(log, last)))?.revision === counter.revision;
}

/** Bounds on the present Unix time of the cluster. */
interface ClusterClock {
  earliestMs(): number;
  latestMs(): number;
  readonly backupAheadMs: number;
}

class PrefixRestore {
  readonly #options: PrefixOptions;
  readonly #limits: DestinationLimits;
  readonly #clock: ClusterClock;
  readonly #writer: BulkWriter<Item | Removal>;
  /** The keys of the current range that have not been found in the backup yet, by name. */
  readonly #live = new Map<string, LiveKey>();
  readonly #logs: LiveLogs;
  readonly #finder = new LogFinder();
  /** Whether the backup has a log of which the selection has only entries, as with the prefix `LOG/`. */
  #hasOuterLog: boolean | undefined;
  /** The counters that would raise a live log. They are judged last, because an entry may show that the log differs. */
  readonly #raises: Item[] = [];
  /** The keys that have been created, but are not in the journal yet. */
  readonly #created: Buffer[] = [];
  readonly #counts: PrefixCounts = {
    ...{ saved: 0, listed: 0, unchanged: 0, missing: 0, changed: 0, added: 0 },
    ...{ restored: 0, deleted: 0, conflict: 0, kept: 0, diverged: 0, leased: 0, expired: 0 },
  };

  constructor(options: PrefixOptions, limits: DestinationLimits, clock: ClusterClock) {
    this.#limits = limits;
    this.#options = options;
    this.#clock = clock;
    this.#logs = new LiveLogs(options.client);
    this.#writer = new BulkWriter(options.client, {
      protectsLogs: limits.protectsLogs,
      errorOf: namingKey,
      onResult: (write, outcome) => this.#settle(write, outcome),
    });
  }

  async run(backup: Restorable): Promise<PrefixCounts> {
    const { selection, journal, dryRun, rangeBytes = RANGE_BYTES } = this.#options;
    const whole = namesOf(selection);
    let [start, bytes] = [whole.start, 0];
    let cursor: string | null = null;
    do {
      const sentMs = this.#clock.earliestMs();
      const page = await this.#readPage(cursor);
      bytes += this.#remember(page, sentMs);
      cursor = page.cursor;
      this.#counts.listed += page.items.length;
      this.#showProgress();
      if (cursor !== null && bytes < rangeBytes) continue;
      const end = cursor === null ? whole.end : `${page.items.at(-1)!.key.toString('latin1')}\0`;
      if (!dryRun && journal?.hasBaseline === false) await journal.record(this.#revisions(cursor));
      await this.#logs.complete(end);
      for await (const records of backup.records(this.#showProgress, { start, end }))
        for (const record of records) await this.#compare(backup, record);
      await this.#finishRange(cursor === null ? null : end);
      [start, bytes] = [end, 0];
    } while (cursor !== null);
    this.#limits.throwIfExceeded();
    return this.#counts;
  }

  /** Yields the revisions of all live keys: those of the first range, and those from `cursor` on. */
  async *#revisions(cursor: string | null): AsyncGenerator<(readonly [Buffer, string])[]> {
    const known = [...this.#live];
    for (let at = 0; at < known.length; at += PAGE_KEYS)
      yield known.slice(at, at + PAGE_KEYS).map(([name, { revision }]) => [Buffer.from(name, 'latin1'), revision]);
    while (cursor !== null) {
      const page = await this.#readPage(cursor, true);
      yield page.items.map(({ key, revision }) => [key, revision] as const);
      cursor = page.cursor;
    }
  }

  async #readPage(cursor: string | null, keysOnly = false): Promise<ListedPage> {
    const { client, selection } = this.#options;
    const { kind, bytes } = selection;
    if (kind === 'prefix')
      return client.listPage({ prefix: bytes, pageSize: PAGE_KEYS, atomic: false, keysOnly, cursor });
    const found = await (logNameFault(logOf(bytes) ?? bytes) === null ? readListed(client, bytes) : client.get(bytes));
    return { items: found === null ? [] : [{ ...found, key: bytes }], cursor: null };
  }

  /** Returns the memory that the keys take, in bytes. */
  #remember({ items }: ListedPage, sentMs: number): number {
    const [fromMs, toMs] = [sentMs - EXPIRY_TOLERANCE_MS, this.#clock.latestMs() + EXPIRY_TOLERANCE_MS];
    let bytes = 0;
    for (const item of items) {
      const { key, value, contentType, revision, expiresInMs, lease } = item;
      if (isMirrorKey(key)) continue;
      const copies = this.#limits.protectsLogs && this.#logs.observe(item) ? 2 : 1;
      bytes += copies * (key.length + LIVE_KEY_OVERHEAD_BYTES);
      this.#live.set(key.toString('latin1'), {
        revision,
        last: counterOf(item),
        digest: lease === undefined ? digestOf(contentType, value!) : null,
        expiry: expiresInMs === null ? null : [fromMs + expiresInMs, toMs + expiresInMs],
      });
    }
    return bytes;
  }

  async #compare(backup: Restorable, record: Buffer): Promise<void> {
    const [key, name] = [keyOfPageRecord(record), nameOfPageRecord(record)];
    // An old checkpoint would undo a promotion, and let the mirror overwrite this cluster again.
    if (isMirrorKey(key)) return;
    const { value, contentType, expiresMs, lease, stamp, revision } = decodeRecord(rowOfPageRecord(record));
    const live = this.#live.get(name);
    this.#live.delete(name);
    this.#counts.saved++;
    // Such a key may be a lock. Writing it would revive a former holder, or take the lock from the present holder.
    if (lease !== undefined || live?.digest === null) return this.#report('leased', key);
    const expiresAtMs =
      expiresMs === 0 ? undefined : Math.min(expiresMs - this.#clock.backupAheadMs, MAX_EXPIRES_AT_MS);
    if (expiresAtMs !== undefined && expiresAtMs <= this.#clock.earliestMs()) return this.#report('expired', key);
    const saved = { key, value, contentType, expiresInMs: null, expiresAtMs, ifRevision: live?.revision ?? null };
    const log = logOf(key);
    const isOuter = log !== null && log.length < this.#options.selection.bytes.length;
    if (isOuter && this.#limits.protectsLogs) await this.#logs.include(log);
    if (isOuter && stamp === undefined) this.#hasOuterLog ??= await hasLog(backup, log);
    const isInLog = this.#logs.protects(key) || (isOuter && this.#hasOuterLog === true);
    const logStamp = stamp === undefined ? (isInLog ? untimedStampOf(saved) : undefined) : formatStamp(stamp);
    if (logStamp === null) return this.#report('diverged', key);
    const item = { ...saved, logStamp };
    const hasSameValue = live && live.digest === digestOf(contentType, value);
    const isEqual = hasSameValue === true && expiresAlike(live!, expiresAtMs);
    const verdict = await this.#judge(item, live, hasSameValue);
    if (verdict === 'unchanged' && isEqual) this.#counts.unchanged++;
    else if (verdict === 'write' && isCounterStamp(logStamp) && this.#logs.isCounter(key))
      this.#raises.push(detached(item));
    else await this.#restore(item, verdict === 'unchanged' ? 'kept' : verdict);
    if (logStamp !== undefined || this.#options.dryRun) return;
    const isWritten = verdict === 'write' && !this.#options.journal?.hasChanged(key, item.ifRevision);
    const counter = this.#finder.observe(item, revision, expiresMs > 0, isWritten);
    if (counter !== null) this.#writer.protect(counter);
  }

  /** @param hasSameValue undefined if the cluster lacks the key */
  async #judge(item: Item, live: LiveKey | undefined, hasSameValue: boolean | undefined): Promise<Verdict> {
    const { key, value, logStamp, expiresAtMs } = item;
    const stamp = logStamp === undefined ? null : parseStamp(logStamp)!;
    if (stamp?.isCounter) return this.#logs.judgeCounter(key, counterOf(item)!, stamp, live?.last);
    if (stamp !== null && this.#limits.protectsLogs) return this.#logs.judgeEntry(key, stamp, hasSameValue);
    if (live === undefined) return 'write';
    if (hasSameValue && expiresAlike(live, expiresAtMs)) return 'unchanged';
    return this.#options.keepExisting || this.#keepsConsumer(key) || (await this.#rewindsLog(key, value))
      ? 'kept'
      : 'write';
  }

  async #restore(item: Item, verdict: Exclude<Verdict, 'unchanged'>): Promise<void> {
    if (verdict !== 'diverged') this.#report(item.ifRevision === null ? 'missing' : 'changed', item.key);
    if (verdict !== 'write') return this.#report(verdict, item.key);
    if (this.#options.dryRun) this.#limits.observe(item);
    await this.#write(detached(item));
  }

  /**
   * A consumer that was set back or deleted would apply entries again, whose effects may lie outside the prefix. That
   * takes a selection which names the consumers.
   */
  #keepsConsumer(key: Buffer): boolean {
    const consumer = consumerOf(key);
    return consumer !== null && this.#options.selection.bytes.length <= consumer.log.length + 1;
  }

  /** For a key that no shard protects, but that may be the counter of a log. */
  async #rewindsLog(key: Buffer, value: Buffer): Promise<boolean> {
    const { client, exact, selection } = this.#options;
    // A prefix that selects a counter selects its entries too, so an exact restore deletes the later ones.
    if (exact && selection.kind === 'prefix') return false;
    return (await rewindingWrites(client, [{ key, value }])).size > 0;
  }

  /**
   * The live keys that remain are not in the backup.
   * @param end the start of the next range, or null after the last
   */
  async #finishRange(end: string | null): Promise<void> {
    const { exact } = this.#options;
    for (const [name, { revision, digest }] of this.#live) {
      const key = Buffer.from(name, 'latin1');
      this.#report(digest === null ? 'leased' : 'added', key);
      if (digest === null || !exact) continue;
      if (this.#logs.isCounter(key) || this.#keepsConsumer(key)) this.#report('kept', key);
      else await this.#write({ key, value: null, ifRevision: revision });
    }
    this.#live.clear();
    for (const counter of this.#raises.splice(0)) {
      if (end?.startsWith(counter.key.toString('latin1'))) this.#raises.push(counter);
      else await this.#restore(counter, this.#logs.isDiverged(counter.key) ? 'diverged' : 'write');
    }
    if (end === null) await this.#journaled(this.#writer.flush());
    else this.#logs.forgetBefore(end);
  }

  async #write(write: Item | Removal): Promise<void> {
    // The entries that an earlier run has restored have changed their counter. Raising it further undoes nobody's write.
    const isRaise = write.value !== null && isCounterStamp(write.logStamp);
    if (!isRaise && this.#options.journal?.hasChanged(write.key, write.ifRevision ?? null))
      this.#settle(write, 'conflict');
    else if (this.#options.dryRun) this.#settle(write, 'applied');
    else await this.#journaled(this.#writer.add(write));
  }

  /** Records the created keys also if the others of their batch have failed. */
  async #journaled(writing: Promise<void>): Promise<void> {
    try {
      await writing;
    } finally {
      const created = this.#created.splice(0);
      if (created.length > 0) await this.#options.journal?.recordCreated(created);
    }
  }

  #settle({ key, value, ifRevision }: Item | Removal, outcome: Outcome): void {
    const isApplied = outcome === 'applied';
    if (isApplied && ifRevision === null && !this.#options.dryRun) this.#created.push(key);
    if (isApplied) this.#counts[value === null ? 'deleted' : 'restored']++;
    else this.#report(outcome, key);
    if ((this.#counts.restored + this.#counts.deleted) % PAGE_KEYS === 0) this.#showProgress();
  }

  readonly #showProgress = (): void => this.#options.onProgress?.(this.#counts);

  #report(finding: Difference | SkipReason, key: Buffer): void {
    this.#counts[finding]++;
    this.#options.onKey?.(finding, key);
  }
}
