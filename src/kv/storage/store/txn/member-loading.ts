/** Bounds the records that one entry of a shared commit loads. A few small requests can name gigabytes of them. */
import type { RowPins } from '../../../../raft/index.js';
import { idempotencyRows } from '../commands/idempotency.js';
import { recordKey } from '../format/key-layout.js';
import { keysOf } from '../format/txn-keys.js';
import type { Declined, MemberParts, TxnPart } from '../format/txn-types.js';
import { loadInSteps, ROWS_PER_LOAD } from '../state/row-queries.js';
import type { StoreState } from '../state/store-state.js';

/** A record counts once for each member that names it, because each may read or rewrite it. */
const MAX_STORED_BYTES = 16 * 1024 * 1024;
/** The loader also counts idempotency records, and must not stop before `storedBytesCheck` does. */
const MAX_LOADED_BYTES = 2 * MAX_STORED_BYTES;

export const DEFERRED: Declined = { kind: 'deferred' };
export const TOO_LARGE: Declined = { kind: 'too_large' };

/** Rows of slots that are not served differ between replicas, so they must not be read. */
const servedRows = ({ slots }: StoreState, part: TxnPart): Buffer[] =>
  keysOf(part)
    .filter(({ slot }) => slots.control.serves(slot))
    .map(({ key }) => recordKey(key));

function rowsOf(state: StoreState, parts: MemberParts): Buffer[] {
  const rows: Buffer[] = [];
  for (const part of parts)
    if (part?.idempotency) idempotencyRows(state, keysOf(part)[0]!.key, part.idempotency.key, rows);
  for (const part of parts) if (part !== null) rows.push(...servedRows(state, part));
  return rows;
}

/** Implements `reads` and `load` for a command that calls `storedBytesCheck` on these parts. */
export const memberLoading = <Command extends object>(
  partsOf: (state: StoreState, command: Command) => MemberParts,
) => ({
  reads: (state: StoreState, command: Command) => rowsOf(state, partsOf(state, command)).slice(0, ROWS_PER_LOAD),
  load: (state: StoreState, command: Command, pins: RowPins) =>
    loadInSteps(command, () => rowsOf(state, partsOf(state, command)), pins, MAX_LOADED_BYTES),
});

/** Returns null for each member whose records are loaded. The first member is never deferred, which ensures progress. */
export function storedBytesCheck(state: StoreState, parts: MemberParts): (Declined | null)[] {
  let bytes = 0;
  return parts.map((part) => {
    const isFirst = bytes === 0;
    for (const row of part === null ? [] : servedRows(state, part))
      if (bytes <= MAX_STORED_BYTES) bytes += state.rows.get(row)?.length ?? 0;
    if (bytes <= MAX_STORED_BYTES) return null;
    return isFirst ? TOO_LARGE : DEFERRED;
  });
}
