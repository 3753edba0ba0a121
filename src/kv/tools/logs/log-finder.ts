/**
 * Finds the logs from below feature level 6 among the records that a tool copies. They have no stamps. A shard recognizes
 * such a log by the revision that its counter shares with its last entry, which a copy loses. The tool therefore stamps
 * the copy of the counter. If it misses a log, that log is protected from its next append.
 */
import { logOf, positionOf } from '../../api/data/log-keys.ts';
import { counterOf, nameOf, UNTIMED_COUNTER } from './counters.ts';

/** Any key with a hash tag and a number may be a counter, so only the latest candidates are remembered. */
const MAX_CANDIDATES = 20_000;

interface SourceRecord {
  readonly key: Buffer;
  /** Null for a deletion. */
  readonly value: Buffer | null;
  readonly contentType?: string | null;
  readonly logStamp?: string | undefined;
}

interface Place {
  readonly position: bigint;
  readonly revision: string | number;
  readonly isNew: boolean;
}

interface Candidate {
  counter?: (Place & { readonly contentType: string | null }) | undefined;
  /** The highest one so far. */
  entry?: Place;
}

export interface FoundCounter {
  readonly key: Buffer;
  readonly value: Buffer;
  readonly contentType: string | null;
  readonly logStamp: string;
}

export class LogFinder {
  readonly #candidates = new Map<string, Candidate>();

  /**
   * Takes records in any order, but those of one key in the order in which they were written. Returns the stamped
   * counter of a log once it has seen both that counter and the last entry.
   * @param revision at the source. Undefined if it is unknown, or if the key cannot be a log's because of a lease.
   * @param isNew false if the destination has the record already. A log is returned only if one of the two is new.
   */
  observe(
    record: SourceRecord,
    revision: string | number | undefined,
    expires: boolean,
    isNew = true,
  ): FoundCounter | null {
    const { key, value, contentType = null, logStamp } = record;
    const parent = logOf(key);
    const log = parent ?? key;
    const isUsable = value !== null && logStamp === undefined && revision !== undefined;
    const position = !isUsable ? null : parent !== null ? positionOf(parent, key) : expires ? null : counterOf(record);
    if (position === null || position === 0n) {
      if (parent === null && this.#candidates.size > 0) this.#candidates.delete(nameOf(key));
      return null;
    }
    const name = nameOf(log);
    const candidate = this.#candidates.get(name) ?? {};
    this.#candidates.set(name, candidate);
    if (this.#candidates.size > MAX_CANDIDATES) this.#forgetOlderHalf();
    const place = { position, revision: revision!, isNew };
    if (parent === null) candidate.counter = { ...place, contentType };
    else if (position >= (candidate.entry?.position ?? 0n) || position === candidate.counter?.position)
      candidate.entry = place;
    const { counter, entry } = candidate;
    if (!counter || !entry || counter.position !== entry.position || counter.revision !== entry.revision) return null;
    this.#candidates.delete(name);
    if (!counter.isNew && !entry.isNew) return null;
    const copy = { key: Buffer.from(log), value: Buffer.from(String(counter.position)) };
    return { ...copy, contentType: counter.contentType, logStamp: UNTIMED_COUNTER };
  }

  #forgetOlderHalf(): void {
    for (const name of [...this.#candidates.keys()].slice(0, MAX_CANDIDATES / 2)) this.#candidates.delete(name);
  }
}
