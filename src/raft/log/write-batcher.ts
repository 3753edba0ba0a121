/** Group commit: validates writes and encodes them into one batch, whose callers share a promise. */
import type { GroupId, Index, Term } from '../core/index.ts';
import type { LogWrite } from '../ports.ts';
import { BatchEncoder, checkEntrySize } from './segments/batch-encoder.ts';
import type { StoredGroup } from './segments/stored-group.ts';

export interface BatchWaiters {
  readonly promise: Promise<void>;
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

export interface ReadyBatch {
  /** Valid until the next `take`. */
  readonly bytes: Buffer;
  /** Null if the batch holds only compactions. */
  readonly waiters: BatchWaiters | null;
}

interface KnownGroup {
  readonly isCorrupt: boolean;
  compacted: number;
  last: number;
}

export class WriteBatcher {
  readonly #encoder = new BatchEncoder();
  readonly #groups = new Map<GroupId, KnownGroup>();
  #waiters: BatchWaiters | null = null;

  constructor(recovered: readonly StoredGroup[]) {
    for (const { group, corruption, compacted, last } of recovered) {
      this.#groups.set(group, { isCorrupt: corruption !== null, compacted: compacted.index, last });
    }
  }

  get empty(): boolean {
    return this.#encoder.empty;
  }

  /**
   * Adds a write to the open batch. Recovery keeps or drops a batch as a whole, so a crash cannot separate a truncation
   * from the entries that replace the old ones, or entries from their hard state. Throws on an invalid write, before
   * encoding any of it.
   */
  append(write: LogWrite): Promise<void> {
    const known = this.#check(write);
    const { group, snapshot, hardState, entries } = write;
    const encoder = this.#encoder;
    if (snapshot !== null) {
      encoder.snapshot(group, snapshot);
      known.compacted = snapshot.index;
      known.last = snapshot.index;
    }
    if (entries.length > 0) {
      const before = entries[0]!.index - 1;
      if (before < known.last) encoder.truncate(group, before);
      encoder.entries(group, entries);
      known.last = before + entries.length;
    }
    // The hard state goes last, because its commit index may refer to the entries above.
    if (hardState !== null) encoder.hardState(group, hardState);
    return this.#promise();
  }

  #check(write: LogWrite): KnownGroup {
    const { group, snapshot, entries } = write;
    const known = this.#groups.get(group);
    if (known?.isCorrupt) throw new Error(`invariant: a write to group ${group}, whose log is corrupt`);
    const base = snapshot !== null ? snapshot.index : known?.compacted;
    const last = snapshot !== null ? snapshot.index : known?.last;
    if (base === undefined || last === undefined) {
      throw new Error(`invariant: a write to group ${group}, which the log does not have`);
    }
    entries.forEach((entry, i) => {
      checkEntrySize(entry);
      if (entry.index !== entries[0]!.index + i)
        throw new Error(`invariant: entries of group ${group} are not in order`);
    });
    const first = entries[0]?.index;
    if (first !== undefined && (first <= base || first > last + 1)) {
      throw new Error(`invariant: entries of group ${group} from ${first}; its log has ${base + 1} to ${last}`);
    }
    if (known !== undefined) return known;
    const fresh: KnownGroup = { isCorrupt: false, compacted: base, last };
    this.#groups.set(group, fresh);
    return fresh;
  }

  compact(group: GroupId, to: Index, toTerm: Term): void {
    const known = this.#groups.get(group);
    // The group may have been removed or restored from a snapshot in the meantime.
    if (known === undefined || known.isCorrupt || to <= known.compacted) return;
    if (to > known.last) throw new Error(`invariant: group ${group} compacted to ${to}; its log ends at ${known.last}`);
    known.compacted = to;
    this.#encoder.compacted(group, { index: to, term: toTerm });
  }

  remove(group: GroupId): Promise<void> {
    if (!this.#groups.delete(group)) throw new Error(`invariant: group ${group} removed, which the log does not have`);
    this.#encoder.removed(group);
    return this.#promise();
  }

  take(): ReadyBatch | null {
    const bytes = this.#encoder.take();
    if (bytes === null) return null;
    const waiters = this.#waiters;
    this.#waiters = null;
    return { bytes, waiters };
  }

  /** Rejects the writes in the open batch. */
  fail(error: Error): void {
    this.#waiters?.reject(error);
    this.#waiters = null;
  }

  #promise(): Promise<void> {
    this.#waiters ??= newWaiters();
    return this.#waiters.promise;
  }
}

function newWaiters(): BatchWaiters {
  let resolve!: () => void;
  let reject!: (error: Error) => void;
  const promise = new Promise<void>((onDone, onFailed) => {
    resolve = onDone;
    reject = onFailed;
  });
  return { promise, resolve, reject };
}
