/** Bounds the records that one entry of a shared commit loads. A few small requests can name gigabytes of them. */
import type { RowPins } from '../../../../raft/index.ts';
import { idempotencyRows } from '../commands/idempotency.ts';
import { recordKey } from '../format/key-layout.ts';
import { keysOfMembers } from '../format/txn-keys.ts';
import type { Declined, MemberParts } from '../format/txn-types.ts';
import { loadInSteps, ROWS_PER_LOAD } from '../state/row-queries.ts';
import type { StoreState } from '../state/store-state.ts';

/** A record counts once for each member that names it, because each may read or rewrite it. */
const MAX_STORED_BYTES = 16 * 1024 * 1024;
/** The loader also counts idempotency records, and must not stop before `storedBytesCheck` does. */
const MAX_LOADED_BYTES = 2 * MAX_STORED_BYTES;

export const DEFERRED: Declined = { kind: 'deferred' };
export const TOO_LARGE: Declined = { kind: 'too_large' };

function rowsOf(state: StoreState, parts: MemberParts): Buffer[] {
  const rows: Buffer[] = [];
  const keys = keysOfMembers(parts);
  for (const [i, part] of parts.entries())
    if (part?.idempotency) idempotencyRows(state, keys[i]![0]!.key, part.idempotency.key, rows);
  for (const own of keys)
    for (const { key, slot } of own) if (state.slots.control.serves(slot)) rows.push(recordKey(key));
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
  return keysOfMembers(parts).map((keys) => {
    const isFirst = bytes === 0;
    // The rows of slots that are not served differ between replicas, so they must not count.
    for (const { key, slot } of keys)
      if (bytes <= MAX_STORED_BYTES && state.slots.control.serves(slot)) bytes += storedBytes(state, key);
    if (bytes <= MAX_STORED_BYTES) return null;
    return isFirst ? TOO_LARGE : DEFERRED;
  });
}

export function storedBytes({ rows }: StoreState, key: Buffer): number {
  const rowKey = recordKey(key);
  return (rows.loader?.borrow(rowKey) ?? rows.get(rowKey))?.length ?? 0;
}
