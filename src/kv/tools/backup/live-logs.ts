/**
 * Knows the protected logs among the live keys that a prefix's restore has listed, and predicts which records of the
 * backup they accept. A dry run thus reports what the shards would decide.
 */
import { counterFits, entryFits, isSameAppend, type LogEnd } from '../../api/data/log-copy.ts';
import { entryKey, logOf, positionOf } from '../../api/data/log-keys.ts';
import { type LogStamp, parseStamp, UNTIMED } from '../../api/format/log-stamp.ts';
import type { ListedKey, QuorateClient } from '../../client/index.ts';
import { counterOf, isCounterStamp, nameOf, nullIfDenied, readLogEnd } from '../logs/counters.ts';

/** A log that accepts the copy of a record takes it with `write`. The other verdicts are as in the restore's report. */
export type Verdict = 'write' | 'unchanged' | 'kept' | 'diverged';

export class LiveLogs {
  readonly #client: QuorateClient;
  /** Null for a key that is known not to be a counter. */
  readonly #logs = new Map<string, LogEnd | null>();
  /** The listed keys without a stamp that may be counters. */
  readonly #candidates = new Map<string, { readonly last: bigint; readonly revision: string }>();
  readonly #entries = new Map<string, LogStamp>();
  /** The logs with a record in the backup that does not fit. Its successors cannot fit either. */
  readonly #diverged = new Set<string>();

  constructor(client: QuorateClient) {
    this.#client = client;
  }

  /** Takes the listed keys in order. Returns true if it keeps something about the key in memory. */
  observe(item: ListedKey): boolean {
    const { key, logStamp, revision } = item;
    const [log, last] = [logOf(key), counterOf(item)];
    if (log !== null && !isCounterStamp(logStamp)) {
      this.#entries.set(nameOf(key), logStamp === undefined ? UNTIMED : parseStamp(logStamp)!);
      const candidate = this.#candidates.get(nameOf(log));
      if (candidate?.last === positionOf(log, key) && candidate.revision === revision)
        this.#logs.set(nameOf(log), { last: candidate.last, stamp: UNTIMED });
    } else if (last === null) return false;
    else if (logStamp === undefined) this.#candidates.set(nameOf(key), { last, revision });
    else this.#logs.set(nameOf(key), { last, stamp: parseStamp(logStamp)! });
    return true;
  }

  /** Call it once the keys before `end` have been listed. It looks up the last entries that lie beyond. */
  async complete(end: string): Promise<void> {
    for (const [name, { last }] of this.#candidates) {
      const log = Buffer.from(name, 'latin1');
      if (nameOf(entryKey(log, last)) >= end) this.#logs.set(name, await readLogEnd(this.#client, log));
    }
  }

  /** Reads a counter that the selection omits, although it has entries of that log. */
  async include(log: Buffer): Promise<void> {
    if (!this.#logs.has(nameOf(log)))
      this.#logs.set(nameOf(log), await readLogEnd(this.#client, log).catch(nullIfDenied));
  }

  /** Forgets all logs that have no keys from `end` on. */
  forgetBefore(end: string): void {
    this.#entries.clear();
    this.#candidates.clear();
    for (const logs of [this.#logs, this.#diverged])
      for (const name of logs.keys()) if (!end.startsWith(name)) logs.delete(name);
  }

  isCounter(key: Buffer): boolean {
    return this.#logs.size > 0 && Boolean(this.#logs.get(nameOf(key)));
  }

  /** True for the counter of a protected log, and for any position in one. */
  protects(key: Buffer): boolean {
    const log = logOf(key);
    return this.isCounter(key) || (log !== null && this.isCounter(log));
  }

  /** @param live the value of the cluster's key as a position: undefined if it is missing, null if it is none */
  judgeCounter(key: Buffer, last: bigint, stamp: LogStamp, live: bigint | null | undefined): Verdict {
    if (live === undefined) return 'write';
    if (live === null) return this.#diverge(key);
    if (live >= last) return live > last ? 'kept' : 'unchanged';
    return counterFits(this.#endOf(key), stamp) ? 'write' : 'diverged';
  }

  /** @param hasSameValue undefined if the cluster lacks the entry */
  judgeEntry(key: Buffer, stamp: LogStamp, hasSameValue: boolean | undefined): Verdict {
    const name = logOf(key)!;
    const stampAt = (position: bigint) => this.#entries.get(nameOf(entryKey(name, position)));
    const position = positionOf(name, key)!;
    const fits =
      hasSameValue === undefined
        ? !this.isDiverged(name) && entryFits(this.#endOf(name), position, stamp, stampAt)
        : hasSameValue && isSameAppend(stampAt(position) ?? UNTIMED, stamp);
    if (fits) return hasSameValue ? 'unchanged' : 'write';
    return this.#diverge(name);
  }

  isDiverged(log: Buffer): boolean {
    return this.#diverged.has(nameOf(log));
  }

  #diverge(log: Buffer): 'diverged' {
    this.#diverged.add(nameOf(log));
    return 'diverged';
  }

  #endOf(log: Buffer): LogEnd {
    return this.#logs.get(nameOf(log)) ?? { last: this.#candidates.get(nameOf(log))?.last ?? 0n, stamp: UNTIMED };
  }
}
