/**
 * The core's in-memory log and its cursors:
 *
 *   base ≤ applied ≤ handedToApply ≤ min(commit, stable)      stable ≤ handedToWrite ≤ last
 *
 * `base` is the compaction point; only the term of that entry is kept. `stable` is the last durable index. The `handed`
 * cursors track what has been returned in a Ready. Truncation can move `stable` and `handedToWrite` back.
 */
import { LostEntriesError } from '../errors.ts';
import { type Entry, EntryKind, type Index, NO_ENTRIES, type SnapshotMeta, type Term } from '../types.ts';
import { CHUNK_ENTRIES, PackedEntries } from './packed-entries.ts';

/** Estimated cost of an entry beyond its payload, so that empty entries count against limits. */
export const ENTRY_OVERHEAD_BYTES = 32;

export const entryBytes = (entry: Entry): number => entry.data.length + ENTRY_OVERHEAD_BYTES;

export class LogView {
  /** The entries in `(base, packedLast]`, all of them applied. */
  readonly #packed = new PackedEntries();
  #packedLast: number;
  /** The entries after `packedLast`. */
  #entries: Entry[];
  #base: number;
  #baseTerm: number;
  #bytes = 0;
  #uncommittedBytes = 0;
  #commit: number;
  #applied: number;
  #stable: number;
  #handedToWrite: number;
  #handedToApply: number;
  /** Indexes of membership changes above `applied`, ascending. */
  readonly #confIndexes: number[] = [];
  #snapshot: SnapshotMeta | null = null;
  #snapshotHanded = false;
  /** Caches the last slice, since up-to-date followers all receive the same one. */
  #sliced: readonly Entry[] = NO_ENTRIES;
  #slicedBytes = 0;

  constructor(
    compacted: { readonly index: Index; readonly term: Term },
    entries: readonly Entry[],
    applied: Index,
    commit: Index,
  ) {
    this.#base = this.#packedLast = compacted.index;
    this.#baseTerm = compacted.term;
    this.#entries = [];
    if (applied < compacted.index) {
      throw new Error(`invariant: applied up to ${applied}, but the log starts after ${compacted.index}`);
    }
    this.#commit = this.#applied = this.#handedToApply = applied;
    for (const entry of entries) this.append(entry);
    if (this.#applied > this.last) {
      throw new Error(`invariant: applied up to ${this.#applied}, but the log ends at ${this.last}`);
    }
    for (let i = this.#base + 1; i <= this.#applied; i++) this.#uncommittedBytes -= entryBytes(this.at(i));
    this.#dropConfIndexes();
    this.#stable = this.#handedToWrite = this.last;
    this.commitTo(commit);
    this.#pack();
  }

  get base(): number {
    return this.#base;
  }
  get first(): number {
    return this.#base + 1;
  }
  get last(): number {
    return this.#packedLast + this.#entries.length;
  }
  get lastTerm(): number {
    return this.termOrZero(this.last);
  }
  get commit(): number {
    return this.#commit;
  }
  get applied(): number {
    return this.#applied;
  }
  get stable(): number {
    return this.#stable;
  }
  get handedToApply(): number {
    return this.#handedToApply;
  }
  get bytes(): number {
    return this.#bytes;
  }
  get uncommittedBytes(): number {
    return this.#uncommittedBytes;
  }

  /** The entry at `i`, which must be in memory. */
  at(i: number): Entry {
    if (i <= this.#base || i > this.last)
      throw new Error(`invariant: entry ${i} is not in (${this.#base}, ${this.last}]`);
    return i > this.#packedLast ? this.#entries[this.#position(i)]! : this.#packed.at(i);
  }

  /** Returns 0 if the index is compacted or past the end. */
  termOrZero(i: number): number {
    if (i === this.#base) return this.#baseTerm;
    if (i < this.#base || i > this.last) return 0;
    return this.at(i).term;
  }

  termAt(i: number): Term | null {
    if (i < this.#base || i > this.last) return null;
    return this.termOrZero(i) as Term;
  }

  /** True if the log has entry `i` with term `t`. */
  matches(i: number, t: number): boolean {
    return i >= this.#base && i <= this.last && this.termOrZero(i) === t;
  }

  /**
   * True if a log that ends with this index and term is at least as up to date as ours (section 3.6.1). The later last
   * term wins; with equal terms, the longer log. Length alone would not do: a deposed leader can have a long log of
   * uncommitted entries, and lack what its successor has committed.
   */
  isUpToDate(lastIndex: number, lastTerm: number): boolean {
    return lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.last);
  }

  /**
   * Returns the highest index up to `from` whose term is at most `maxTerm`, or `base` if there is none. Returns `from`
   * if it is not in memory.
   */
  lastIndexWithTermAtMost(from: number, maxTerm: number): number {
    if (from > this.last || from <= this.#base) return from;
    let low = this.#base;
    let high = from;
    while (low < high) {
      // A bit shift would overflow: indexes have 53 bits.
      const middle = low + Math.ceil((high - low) / 2);
      if (this.at(middle).term <= maxTerm) low = middle;
      else high = middle - 1;
    }
    return low;
  }

  /**
   * Appends the next entry. Positions are computed from indexes, and the search for conflicts relies on ordered terms.
   */
  append(entry: Entry): void {
    if (entry.index !== this.last + 1 || entry.term < this.lastTerm)
      throw new Error(
        `invariant: entry ${entry.index} after ${this.last}, with term ${entry.term} after ${this.lastTerm}`,
      );
    const size = entryBytes(entry);
    this.#entries.push(entry);
    this.#bytes += size;
    this.#uncommittedBytes += size;
    if (entry.kind === EntryKind.ConfChange) this.#confIndexes.push(entry.index);
  }

  /**
   * Drops the entries from `from` on. Throws if any is committed: it may already be applied, and no leader can have a
   * different entry there (section 3.6.3).
   */
  truncateFrom(from: number): void {
    if (from <= this.#commit) {
      throw new Error(`invariant: entry ${from} conflicts with the leader's, but is committed (${this.#commit})`);
    }
    for (let i = from; i <= this.last; i++) {
      const size = entryBytes(this.at(i));
      this.#bytes -= size;
      this.#uncommittedBytes -= size;
    }
    this.#entries.length = this.#position(from);
    this.#stable = Math.min(this.#stable, from - 1);
    this.#handedToWrite = Math.min(this.#handedToWrite, from - 1);
    const conf = this.#confIndexes;
    while (conf.length > 0 && (conf[conf.length - 1] as number) >= from) conf.pop();
    this.#sliced = NO_ENTRIES;
  }

  /**
   * Returns true if the commit index advanced. It never moves back, although a delayed message or a new leader may
   * report a lower one.
   */
  commitTo(to: number): boolean {
    if (to <= this.#commit) return false;
    if (to > this.last) throw new LostEntriesError(`commit index ${to} beyond the last entry ${this.last}`);
    for (let i = this.#commit + 1; i <= to; i++) this.#uncommittedBytes -= entryBytes(this.at(i));
    this.#commit = to;
    return true;
  }

  /** Marks entries up to `to` as durable. */
  stableTo(to: number): void {
    if (to > this.#handedToWrite)
      throw new Error(`invariant: entry ${to} is durable, but only ${this.#handedToWrite} was handed out for writing`);
    if (to > this.#stable) this.#stable = to;
  }

  // ---- Output for Ready

  get hasEntriesToWrite(): boolean {
    return this.#handedToWrite < this.last;
  }

  takeEntriesToWrite(): readonly Entry[] {
    if (!this.hasEntriesToWrite) return NO_ENTRIES;
    const from = this.#handedToWrite + 1;
    this.#handedToWrite = this.last;
    return this.slice(from, Number.POSITIVE_INFINITY);
  }

  /**
   * An entry is applied only once it is committed (section 3.5), because until then a new leader may replace it. We
   * also wait until it is durable here, even if others have committed it. The applied state is on disk too, and a crash
   * could otherwise leave it ahead of the log.
   */
  get hasEntriesToApply(): boolean {
    return this.#handedToApply < Math.min(this.#commit, this.#stable);
  }

  takeEntriesToApply(): readonly Entry[] {
    if (!this.hasEntriesToApply) return NO_ENTRIES;
    const from = this.#position(this.#handedToApply + 1);
    this.#handedToApply = Math.min(this.#commit, this.#stable);
    return this.#entries.slice(from, this.#position(this.#handedToApply) + 1);
  }

  get hasSnapshotToWrite(): boolean {
    return this.#snapshot !== null && !this.#snapshotHanded;
  }

  takeSnapshot(): SnapshotMeta | null {
    if (this.#snapshotHanded) return null;
    this.#snapshotHanded = true;
    return this.#snapshot;
  }

  /** A received snapshot is not durable yet. */
  get snapshotPending(): boolean {
    return this.#snapshot !== null;
  }

  // ---- Apply and compaction

  /** The first membership change that is not applied; 0 if there is none. */
  get firstUnappliedConf(): number {
    return this.#confIndexes[0] ?? 0;
  }

  /** Advances the applied index. The caller must have processed the membership changes up to `to`. */
  appliedTo(to: number): void {
    if (to > this.#handedToApply) {
      throw new Error(`invariant: applied ${to}, but handed out only up to ${this.#handedToApply}`);
    }
    if (to <= this.#applied) return;
    this.#applied = to;
    this.#dropConfIndexes();
    this.#pack();
  }

  /**
   * Moves applied entries into the compact form. Doing so copies the array of the remaining ones, so it waits until at
   * least half can go. During a long replay, the cost would otherwise be quadratic.
   */
  #pack(): void {
    // The last applied entry is left, because its term is read often.
    const count = this.#position(this.#applied);
    if (count < CHUNK_ENTRIES || 2 * count < this.#entries.length) return;
    let at = 0;
    for (; at + CHUNK_ENTRIES <= count; at += CHUNK_ENTRIES)
      this.#packed.append(this.#entries.slice(at, at + CHUNK_ENTRIES));
    this.#dropUnpacked(at);
  }

  #dropUnpacked(count: number): void {
    this.#entries = this.#entries.slice(count);
    this.#packedLast += count;
  }

  #dropConfIndexes(): void {
    const conf = this.#confIndexes;
    while (conf.length > 0 && (conf[0] as number) <= this.#applied) conf.shift();
  }

  /**
   * Discards the entries up to `to`. The term of the last one is kept, because the consistency check of the next Append
   * and the election restriction may need it (section 5.1).
   */
  compact(to: number): void {
    if (to > this.#applied) throw new Error(`invariant: compaction to ${to}, but applied only up to ${this.#applied}`);
    if (to <= this.#base) return;
    this.#baseTerm = this.termOrZero(to);
    for (let i = this.first; i <= to; i++) this.#bytes -= this.#bytesAt(i);
    this.#packed.discard(to);
    if (to > this.#packedLast) this.#dropUnpacked(to - this.#packedLast);
    this.#base = to;
    this.#sliced = NO_ENTRIES;
  }

  /** Discards all entries and restarts the log after `snapshot`. */
  restore(snapshot: SnapshotMeta): void {
    if (snapshot.index <= this.#commit)
      throw new Error(`invariant: the snapshot at ${snapshot.index} is not above the commit index ${this.#commit}`);
    this.#entries = [];
    this.#packed.discard(this.#packedLast);
    this.#base = this.#packedLast = snapshot.index;
    this.#baseTerm = snapshot.term;
    this.#bytes = 0;
    this.#uncommittedBytes = 0;
    this.#commit = this.#handedToApply = this.#handedToWrite = snapshot.index;
    this.#stable = Math.min(this.#stable, snapshot.index);
    this.#confIndexes.length = 0;
    this.#snapshot = snapshot;
    this.#snapshotHanded = false;
    this.#sliced = NO_ENTRIES;
  }

  /** Marks the snapshot at `at` as durable and applied, unless a later one has replaced it. */
  snapshotPersisted(at: number): void {
    if (this.#snapshot === null || this.#snapshot.index !== at) return;
    this.#snapshot = null;
    this.stableTo(at);
    this.appliedTo(at);
  }

  // ---- Slices

  /** Returns entries from `from` up to `maxBytes`, at least one if any exist. `from` must be in (base, last + 1]. */
  slice(from: number, maxBytes: number): readonly Entry[] {
    const cached = this.#sliced;
    if (cached.length > 0 && (cached[0] as Entry).index === from && this.#slicedBytes <= maxBytes) {
      if ((cached[cached.length - 1] as Entry).index === this.last) return cached;
    }
    const entries: Entry[] = [];
    let bytes = 0;
    for (let i = from; i <= this.last; i++) {
      const entry = this.at(i);
      if (i > from && bytes + entryBytes(entry) > maxBytes) break;
      bytes += entryBytes(entry);
      entries.push(entry);
    }
    if (entries.length === 0) return NO_ENTRIES;
    this.#sliced = entries;
    this.#slicedBytes = bytes;
    return this.#sliced;
  }

  /** Size of `entries`. Constant time for the latest result of `slice`. */
  sliceBytes(entries: readonly Entry[]): number {
    if (entries === this.#sliced) return this.#slicedBytes;
    let bytes = 0;
    for (const entry of entries) bytes += entryBytes(entry);
    return bytes;
  }

  /** See `RaftCore.indexBeforeTail`. */
  indexBeforeTail(tailBytes: number): number {
    let i = this.last;
    for (let bytes = 0; i > this.#base && bytes < tailBytes; i--) bytes += this.#bytesAt(i);
    return i;
  }

  #bytesAt(i: number): number {
    return i > this.#packedLast ? entryBytes(this.at(i)) : this.#packed.payloadBytes(i) + ENTRY_OVERHEAD_BYTES;
  }

  #position(i: number): number {
    return i - this.#packedLast - 1;
  }
}
