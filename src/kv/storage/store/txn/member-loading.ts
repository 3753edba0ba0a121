/** Bounds the records that one entry of a shared commit loads. A few small requests can name gigabytes of them. */
import type { RowPins } from '../../../../raft/index.ts';
import { MAX_TXN_RESULT_BYTES } from '../../../api/limits/cluster-limits.ts';
import { idempotencyRows } from '../commands/idempotency.ts';
import { keysOf, keysOfMember, type LockKey, rowKeyOf } from '../format/txn-keys.ts';
import type { Declined, MemberParts } from '../format/txn-types.ts';
import { loadInSteps, nextStep, stepsUpTo } from '../state/row-queries.ts';
import type { StoreState } from '../state/store-state.ts';
import { hasGets, stopsAtLimit } from './read-limit.ts';

/** A record counts once for each member that names it, because each may read or rewrite it. */
const MAX_STORED_BYTES = 16 * 1024 * 1024;

export const DEFERRED: Declined = { kind: 'deferred' };
export const TOO_LARGE: Declined = { kind: 'too_large' };

const returnsValues = (parts: MemberParts): boolean => parts.some((part) => part !== null && hasGets(part));

/** A member that gets more than a response holds leaves early for a solo commit, which refuses it without reading on. */
const storedBytesMax = (state: StoreState, parts: MemberParts): number =>
  stopsAtLimit(state) && returnsValues(parts) ? MAX_TXN_RESULT_BYTES : MAX_STORED_BYTES;

function rowsOf(state: StoreState, parts: MemberParts) {
  const idempotency: Buffer[] = [];
  const records: Buffer[] = [];
  for (const part of parts) {
    if (part?.idempotency) idempotencyRows(state, keysOf(part)[0]!.key, part.idempotency.key, idempotency);
    for (const key of keysOfMember(part)) if (state.slots.control.serves(key.slot)) records.push(rowKeyOf(key));
  }
  return { idempotency, records, isLarge: returnsValues(parts) ? state.mayBeLarge : undefined };
}

/** Implements `reads` and `load` for a command that calls `storedBytesCheck` on these parts. */
export const memberLoading = <Command extends object>(
  partsOf: (state: StoreState, command: Command) => MemberParts,
) => ({
  reads(state: StoreState, command: Command) {
    const { idempotency, records, isLarge } = rowsOf(state, partsOf(state, command));
    return nextStep(idempotency.concat(records), 0, isLarge);
  },
  load(state: StoreState, command: Command, pins: RowPins) {
    const parts = partsOf(state, command);
    const { idempotency, records, isLarge } = rowsOf(state, parts);
    if (state.rows.loader!.pin(idempotency.concat(records))) return null;
    const maxBytes = storedBytesMax(state, parts);
    const steps = [stepsUpTo(idempotency, MAX_STORED_BYTES, pins), stepsUpTo(records, maxBytes, pins, isLarge)];
    return loadInSteps(pins, () => Iterator.concat(...steps));
  },
});

/** Returns null for each member whose records are loaded. The first member is never deferred, which ensures progress. */
export function storedBytesCheck(state: StoreState, parts: MemberParts): (Declined | null)[] {
  const maxBytes = storedBytesMax(state, parts);
  let bytes = 0;
  return parts.map((part) => {
    const isFirst = bytes === 0;
    // The rows of slots that are not served differ between replicas, so they must not count.
    for (const key of keysOfMember(part))
      if (bytes <= maxBytes && state.slots.control.serves(key.slot)) bytes += storedBytes(state, key);
    if (bytes <= maxBytes) return null;
    return isFirst ? TOO_LARGE : DEFERRED;
  });
}

export const storedBytes = ({ rows }: StoreState, key: LockKey): number =>
  (rows.loader?.borrow(rowKeyOf(key)) ?? rows.get(rowKeyOf(key)))?.length ?? 0;
