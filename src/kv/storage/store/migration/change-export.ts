/** Reads the dirty keys and idempotency records of a set of slots on the source of a move, oldest change first. */
import { asBuffer } from '../../../../raft/byte-reader.ts';
import type { Work } from '../../../../raft/index.ts';
import { type SlotRanges, slotOfKey } from '../../../../shardctrl/index.ts';
import { idempotencyId } from '../../../api/format/idempotency-codec.ts';
import {
  encodeIdempotencyRecord,
  encodeKeyRecord,
  encodeRemoval,
  type PageRecord,
} from '../../../api/format/page-codec.ts';
import { recordKey } from '../format/key-layout.ts';
import { SubjectKind, type TrackedChange } from '../state/change-table.ts';
import { idempotencyRowKeys } from '../state/record-table.ts';
import { queryRows } from '../state/row-queries.ts';
import type { StoreState } from '../state/store-state.ts';
import type { Export } from './record-export.ts';

const READ_AHEAD_ROWS = 32;

/** Returns the current record, or a removal, of each subject that changed between `since` and the export's creation. */
export class ChangeExport implements Export {
  readonly #state: StoreState;
  readonly #changes: readonly TrackedChange[];
  /**
   * The changes' sequence numbers when the export began. A key that changes again gets a higher number, which would
   * make `position` skip changes that have not been sent.
   */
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
    const { rows } = this.#state;
    let bytes = 0;
    const readAhead = (): Buffer[] => this.#changes.slice(this.#next, this.#next + READ_AHEAD_ROWS).flatMap(rowKeysOf);
    await queryRows(rows, () => {
      for (; !this.isDone && records.length < size.rows && bytes < size.bytes; this.#next++) {
        const change = this.#changes[this.#next]!;
        const record = recordOf(change, rows.peek(rowKeysOf(change)[0]!, readAhead) ?? this.#packedRow(change));
        records.push(record);
        bytes += record.length;
      }
    });
    return records;
  }

  #packedRow({ kind, key, idempotencyKey }: TrackedChange): Buffer | undefined {
    return kind === SubjectKind.Key ? undefined : this.#state.packs.find(slotOfKey(key), asBuffer(key), idempotencyKey);
  }
}

const rowKeysOf = ({ kind, key, idempotencyKey }: TrackedChange): Buffer[] =>
  kind === SubjectKind.Key ? [recordKey(key)] : idempotencyRowKeys(key, idempotencyKey);

function recordOf({ kind, key, idempotencyKey, revision }: TrackedChange, row: Buffer | undefined): PageRecord {
  const id = kind === SubjectKind.Key ? null : idempotencyId(slotOfKey(key), key, idempotencyKey);
  if (row === undefined) return encodeRemoval(key, idempotencyKey, revision);
  return id === null ? encodeKeyRecord(key, row) : encodeIdempotencyRecord(id, row);
}
