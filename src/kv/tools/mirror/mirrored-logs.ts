/** Keeps the logs of a mirror's destination protected and usable. See "Logs" in docs/design/mirror.md. */
import { logNameFault, logOf, positionOf } from '../../api/data/log-keys.ts';
import { isMirrorKey } from '../../api/data/mirror-keys.ts';
import { formatStamp, parseStamp } from '../../api/format/log-stamp.ts';
import { quotedKey } from '../../api/text/key-json.ts';
import type { ListedKey, QuorateClient } from '../../client/index.ts';
import { isEntryStamp, nameOf, nullIfDenied, readCounters, readLogEnd, UNTIMED_COUNTER } from '../logs/counters.ts';
import { LogFinder } from '../logs/log-finder.ts';
import type { Change } from './change-set.ts';
import { fromSource } from './error-origin.ts';

const PAGE_KEYS = 1_000;

const withoutCounter = (log: Buffer): Error =>
  new Error(
    `the prefix has the entries of the log ${quotedKey(log)}, but not its counter; mirror the prefix ${quotedKey(log)} instead`,
  );

/** @throws Error for a prefix such as `LOG/`. A mirror writes only under its prefix, so that log would have no counter. */
export async function requireWholeLogs(source: QuorateClient, prefix: Buffer): Promise<void> {
  const suffix = /\/\d{0,20}$/.exec(nameOf(prefix));
  const log = suffix && prefix.subarray(0, suffix.index);
  if (log === null || logNameFault(log) !== null) return;
  if (await readLogEnd(source, log).catch(nullIfDenied).catch(fromSource)) throw withoutCounter(log);
}

/** Decides which stamps the changes get. It must see all records, in the order in which the destination gets them. */
export class MirroredLogs {
  readonly #prefix: Buffer;
  readonly #hasStamps: boolean;
  readonly #finder = new LogFinder();

  /** @param hasStamps false if the destination is below feature level 6 */
  constructor(prefix: Buffer, hasStamps: boolean) {
    this.#prefix = prefix;
    this.#hasStamps = hasStamps;
  }

  /** A counter without a stamp gets one at the destination. */
  haveSameStamp({ logStamp: original }: ListedKey, { logStamp: copy }: ListedKey): boolean {
    return !this.#hasStamps || copy === original || (original === undefined && copy === UNTIMED_COUNTER);
  }

  /**
   * Returns the changes that bring a record of the source to the destination.
   * @param isCopied true if the destination has that record already
   * @throws Error for an entry whose counter lies outside the prefix
   */
  changesFor(change: Change, revision?: string, isCopied = false): Change[] {
    const { key, value } = change;
    const log = value !== null && isEntryStamp(change.logStamp) ? logOf(key)! : key;
    if (log.length < this.#prefix.length) throw withoutCounter(log);
    if (!this.#hasStamps) return isCopied ? [] : [value === null ? change : { ...change, logStamp: undefined }];
    const counter = this.#finder.observe(change, revision, value !== null && change.expiresAtMs > 0);
    return [...(isCopied ? [] : [change]), ...(counter === null ? [] : [{ ...counter, expiresAtMs: 0 }])];
  }
}

/**
 * Yields the changes that raise counters to their last entries. During a full copy, a counter can be older than its
 * entries, or be replaced while the entries of a longer log remain. Every append to such a log would fail.
 */
export async function* laggingCounters(client: QuorateClient, prefix: Buffer): AsyncGenerator<Change[]> {
  for await (const page of client.listPages({ prefix, keysOnly: true, atomic: false, pageSize: PAGE_KEYS })) {
    const entries = page.filter(({ key }) => (logOf(key)?.length ?? -1) >= prefix.length && !isMirrorKey(key));
    const groups = [...Map.groupBy(entries, ({ key }) => nameOf(logOf(key)!)).values()];
    const logs = groups.map(([first]) => logOf(first!.key)!);
    const counters = await readCounters(client, logs);
    yield groups.flatMap((group, i): Change[] => {
      const [log, { last, revision }] = [logs[i]!, counters[i]!];
      const beyond = group.filter(({ key }) => last !== null && positionOf(log, key)! > last);
      // Keys without a stamp may only resemble entries. They count if they follow an existing counter directly.
      const follows = revision !== null && beyond.length > 0 && positionOf(log, beyond[0]!.key) === last! + 1n;
      const highest = beyond.findLast(({ logStamp }) => follows || isEntryStamp(logStamp));
      if (highest === undefined) return [];
      const logStamp = highest.logStamp && formatStamp({ ...parseStamp(highest.logStamp)!, isCounter: true });
      const value = Buffer.from(String(positionOf(log, highest.key)));
      return [{ key: log, value, contentType: 'text/plain', expiresAtMs: 0, logStamp }];
    });
  }
}
