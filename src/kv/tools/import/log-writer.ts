/**
 * Writes the records of logs for an import or a prefix's restore. Entries go in order, and each raises its counter, so the
 * log is usable at all times. Counters go last: written first, they would show readers a gap. See "Logs" in
 * docs/design/backup.md.
 */
import { logOf, positionOf } from '../../api/data/log-keys.ts';
import { stampFault, UNTIMED } from '../../api/format/log-stamp.ts';
import { hasCode } from '../../client/errors.ts';
import type { QuorateClient } from '../../client/index.ts';
import {
  counterOf,
  isCounterStamp,
  nameOf,
  nullIfDenied,
  readCounters,
  UNTIMED_COUNTER,
  UNTIMED_ENTRY,
} from '../logs/counters.ts';
import { copyOf, type Item, type Outcome, operationOf } from './items.ts';

/** Beyond this many logs, the counters of the earliest are written, and those logs are forgotten. */
const MAX_OPEN_LOGS = 10_000;
const COUNTERS_PER_BATCH = 1_000;

interface Copy {
  readonly item: Item;
  readonly stamp: string;
  readonly position: bigint;
  readonly log: OpenLog;
  /** Receives the outcome. */
  readonly settle: (outcome: Outcome | Error) => void;
}

interface OpenLog {
  readonly key: Buffer;
  counter: Copy | null;
  /** The highest position of an entry that was given. */
  highest: bigint;
  /** True once the cluster has refused a record of this log. */
  isDiverged: boolean;
  /** True once the cluster has accepted an entry beyond the end that the log had. */
  isContinued: boolean;
}

/** Returns the stamp with which a key that lacks one can be copied into a log, or null if no log can have that key. */
export function untimedStampOf({ key, value, expiresInMs, expiresAtMs }: Item): string | null {
  const isCounter = logOf(key) === null;
  const expires = expiresInMs !== null || expiresAtMs !== undefined;
  if (stampFault(key, value, { ...UNTIMED, isCounter }, expires) !== null) return null;
  return isCounter ? UNTIMED_COUNTER : UNTIMED_ENTRY;
}

export class LogWriter {
  readonly #client: QuorateClient;
  readonly #protectsLogs: boolean;
  readonly #logs = new Map<string, OpenLog>();
  #entries: Copy[] = [];

  /** @param protectsLogs false below feature level 6, where the stamps are dropped and entries are overwritten */
  constructor(client: QuorateClient, protectsLogs: boolean) {
    this.#client = client;
    this.#protectsLogs = protectsLogs;
  }

  /** True if the key is that of an entry, and the counter of its log has been added. */
  hasCounterOf(key: Buffer): boolean {
    const log = this.#logs.size === 0 ? null : logOf(key);
    return log !== null && (this.#logs.get(nameOf(log))?.counter ?? null) !== null;
  }

  /** Queues an entry until the next `flush`, or a counter until the last. */
  add(item: Item, stamp: string, settle: Copy['settle']): void {
    const isCounter = isCounterStamp(stamp);
    const key = isCounter ? item.key : logOf(item.key)!;
    const log = this.#logs.getOrInsertComputed(nameOf(key), () => ({
      key,
      counter: null,
      highest: 0n,
      isDiverged: false,
      isContinued: false,
    }));
    const position = isCounter ? counterOf(item)! : positionOf(key, item.key)!;
    const copy = { item, stamp, position, log, settle };
    if (!isCounter) {
      this.#entries.push(copy);
      if (position > log.highest) log.highest = position;
    } else if (log.counter !== null && log.counter.position >= position) {
      settle('applied');
    } else {
      log.counter?.settle('applied');
      log.counter = copy;
    }
  }

  /** Writes the queued entries, and the counters if no more records will follow. Calls must not overlap. */
  async flush(isLast: boolean): Promise<void> {
    const entries = this.#entries.sort((a, b) => a.item.key.compare(b.item.key));
    this.#entries = [];
    if (entries.length > 0) await (this.#protectsLogs ? this.#copyEntries(entries) : this.#putEntries(entries));
    while (this.#logs.size > (isLast ? 0 : MAX_OPEN_LOGS)) {
      const closed = this.#logs.entries().take(COUNTERS_PER_BATCH).toArray();
      for (const [name] of closed) this.#logs.delete(name);
      await this.#writeCounters(closed.flatMap(([, { counter }]) => counter ?? []));
    }
  }

  /** Returns the last position of each log, or 0 if there is none. A token that cannot read them can still copy. */
  async #readLast(copies: readonly Copy[]): Promise<(log: OpenLog) => bigint> {
    const logs = [...new Set(copies.map(({ log }) => log))];
    const counters = await readCounters(
      this.#client,
      logs.map(({ key }) => key),
    ).catch(nullIfDenied);
    const last = new Map(logs.map((log, i) => [log, counters?.[i]?.last ?? 0n]));
    return (log) => last.get(log)!;
  }

  /**
   * Stamps from below feature level 6 are all alike, so a shard may accept an entry that follows a refused one, which would
   * leave a gap. The entries beyond the first new one therefore wait until the others have shown that it is the same log.
   */
  async #copyEntries(entries: readonly Copy[]): Promise<void> {
    const unproven = entries.filter(({ log }) => !log.isContinued);
    const lastOf = await this.#readLast(unproven);
    const overlapping = unproven.filter(({ log, position }) => position <= lastOf(log));
    const firstNew = unproven.filter(({ log, position }) => position === lastOf(log) + 1n && position > 1n);
    if (!(await this.#copy(overlapping)) || !(await this.#copy(withoutDiverged(firstNew)))) return;
    const sent = new Set([...overlapping, ...firstNew]);
    await this.#copy(withoutDiverged(entries.filter((entry) => !sent.has(entry))));
    for (const { log, position } of unproven) log.isContinued ||= !log.isDiverged && position > lastOf(log);
  }

  /** Returns false after an error. */
  async #copy(copies: readonly Copy[]): Promise<boolean> {
    const results = await this.#client.batch(copies.map(({ item, stamp }) => copyOf(item, stamp)));
    let hasFailed = false;
    for (const [i, result] of results.entries()) {
      const { log, settle } = copies[i]!;
      if (result.status === 'fulfilled' || hasCode(result.reason, 'precondition_failed')) settle('applied');
      else if (hasCode(result.reason, 'log_protected')) {
        log.isDiverged = true;
        settle('diverged');
      } else {
        hasFailed = true;
        settle(result.reason);
      }
    }
    return !hasFailed;
  }

  async #putEntries(entries: readonly Copy[]): Promise<void> {
    await this.#raise([...new Map(entries.map((entry) => [entry.log, entry])).values()]);
    const rest = withoutDiverged(entries);
    const results = await this.#client.batch(rest.map(({ item }) => operationOf(item)));
    for (const [i, result] of results.entries()) {
      if (result.status === 'fulfilled') rest[i]!.settle('applied');
      else rest[i]!.settle(hasCode(result.reason, 'precondition_failed') ? 'conflict' : result.reason);
    }
  }

  async #writeCounters(counters: readonly Copy[]): Promise<void> {
    const lastOf = await this.#readLast(counters);
    const rest: Copy[] = [];
    for (const counter of counters) {
      const { log, position, settle } = counter;
      if (lastOf(log) > position && lastOf(log) > log.highest) settle('kept');
      else rest.push(counter);
    }
    if (this.#protectsLogs) return void (await this.#copy(withoutDiverged(rest)));
    await this.#raise(rest);
    for (const { settle } of withoutDiverged(rest)) settle('applied');
  }

  /** Below feature level 6, raises the counter of each copy's log to the copy's position. */
  async #raise(copies: readonly Copy[]): Promise<void> {
    while (copies.length > 0) {
      const counters = await readCounters(
        this.#client,
        copies.map(({ log }) => log.key),
      );
      const raises = copies.flatMap((copy, i) => {
        const { last, revision } = counters[i]!;
        copy.log.isDiverged ||= last === null;
        if (last === null || (revision !== null && last >= copy.position)) return [];
        const counter = { key: copy.log.key, value: Buffer.from(String(copy.position)), contentType: 'text/plain' };
        return { copy, operation: operationOf({ ...counter, expiresInMs: null, ifRevision: revision }) };
      });
      const results = await this.#client.batch(raises.map(({ operation }) => operation));
      for (const result of results)
        if (result.status === 'rejected' && !hasCode(result.reason, 'precondition_failed')) throw result.reason;
      copies = raises.filter((_, i) => results[i]!.status === 'rejected').map(({ copy }) => copy);
    }
  }
}

/** Settles the copies for logs that have diverged, and returns the others. */
function withoutDiverged(copies: readonly Copy[]): Copy[] {
  for (const { log, settle } of copies) if (log.isDiverged) settle('diverged');
  return copies.filter(({ log }) => !log.isDiverged);
}
