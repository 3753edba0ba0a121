/** Reads the dirty keys and idempotency records of a set of slots on the source of a move, oldest change first. */
import type { Work } from '../../../raft/index.js';
import { type SlotRanges, slotOfKey } from '../../../shardctrl/index.js';
import { idempotencyId, idempotencyRowKey, recordKey } from '../format/key-layout.js';
import { encodeIdempotencyRecord, encodeKeyRecord, encodeRemoval } from '../format/page-codec.js';
import type { PageRecord } from '../format/types.js';
import { SubjectKind, type TrackedChange } from '../state/change-table.js';
import type { StoreState } from '../state/store-state.js';
import type { Export } from './record-export.js';

/** Returns the current record, or a removal, of each subject that changed between `since` and the export's creation. */
export class ChangeExport implements Export {
  readonly #state: StoreState;
  readonly #changes: readonly TrackedChange[];
  /** Copied, because a subject is renumbered when it changes again. */
  readonly #sequences: readonly number[];
  readonly #end: number;
  #next = 0;

  /** @param since the `position` of an earlier export from this state machine, or 0 for all changes */
  constructor(state: StoreState, slots: SlotRanges, since: number) {
    this.#state = state;
    this.#changes = state.dirtyKeys.after(slots, since).sort((a, b) => a.sequence - b.sequence);
    this.#sequences = this.#changes.map(({ sequence }) => sequence);
    this.#end = state.dirtyKeys.sequence;
  }

  /** All changes up to this sequence number have been returned or superseded. */
  get position(): number {
    return this.isDone ? this.#end : this.#sequences[this.#next]! - 1;
  }

  get isDone(): boolean {
    return this.#next === this.#changes.length;
  }

  async next(size: Work): Promise<PageRecord[]> {
    const records: PageRecord[] = [];
    for (let bytes = 0; !this.isDone && records.length < size.rows && bytes < size.bytes; ) {
      const record = currentRecord(this.#state, this.#changes[this.#next++]!);
      records.push(record);
      bytes += record.length;
    }
    return records;
  }
}

function currentRecord(state: StoreState, { kind, key, token, revision }: TrackedChange): PageRecord {
  const id = kind === SubjectKind.Key ? null : idempotencyId(slotOfKey(key), key, token);
  const row = state.rows.peek(id === null ? recordKey(key) : idempotencyRowKey(id));
  if (row === undefined) return encodeRemoval(key, token, revision);
  return id === null ? encodeKeyRecord(key, row) : encodeIdempotencyRecord(id, row);
}
