/** Pure comparisons of what was read out of a view with what was kept in memory at its index. */
import { MoveOutcome, SLOT_COUNT, type SlotRanges, SlotState, slotsOf } from '../../../shardctrl/index.js';
import type { SlotArrays } from '../format/slot-totals.js';
import type { Findings } from './findings.js';
import type { MemoryState } from './memory-state.js';
import type { RecordScan } from './record-scan.js';
import { sameCounts, sameDigest } from './slot-arrays.js';
import type { StoredState } from './stored-state.js';

const singleSlot = (slot: number): SlotRanges => [[slot, slot]];
const counted = (count: number, what: string): string => `${count} ${what}${count === 1 ? '' : 's'}`;

function countDetail(read: number, memory: number, what: string): string[] {
  if (read === memory) return [];
  const difference = counted(Math.abs(read - memory), what);
  return [`${difference} ${read < memory ? 'missing' : 'too many'} (${read} on disk, ${memory} by the sums)`];
}

/** How the records of a slot differ from what is kept of them, in words; null: they do not. */
export function totalsMismatch(read: SlotArrays, memory: SlotArrays, slot: number): string | null {
  if (sameCounts(read, memory, slot) && sameDigest(read, memory, slot)) return null;
  const details = [
    ...countDetail(read.keys[slot]!, memory.keys[slot]!, 'key'),
    ...countDetail(read.idempotency[slot]!, memory.idempotency[slot]!, 'idempotency record'),
  ];
  if (details.length > 0) return details.join(', ');
  const [bytes, expected] = [read.bytes[slot]!, memory.bytes[slot]!];
  return bytes === expected
    ? 'as many records as the sums say, but not the same'
    : `${bytes} bytes on disk, ${expected} by the sums`;
}

/** Records against sums in memory. Where a record is rotten and only the digest differs, that has been said. */
export function checkRecords(scan: RecordScan, memory: MemoryState, findings: Findings): SlotRanges {
  const suspect: number[] = [];
  for (let slot = 0; slot < SLOT_COUNT; slot++) {
    const fault = totalsMismatch(scan.totals, memory.totals, slot);
    const reported = scan.corruptSlots.has(slot) && sameCounts(scan.totals, memory.totals, slot);
    if (fault !== null) suspect.push(slot);
    if (fault !== null && !reported) findings.add('records', singleSlot(slot), null, fault);
    const indexFault = scan.corruptSlots.has(slot) ? null : scan.indexes.fault(slot);
    if (indexFault === null) continue;
    if (fault === null) suspect.push(slot);
    findings.add('index', singleSlot(slot), null, indexFault);
  }
  return slotsOf(suspect);
}

/** What is stored besides records against what is in memory. */
export function checkStoredState(stored: StoredState, memory: MemoryState, findings: Findings): void {
  for (let slot = 0; slot < SLOT_COUNT; slot++) {
    const fault = storedTotalsMismatch(stored.slots, memory.totals, slot);
    if (fault !== null) findings.add('state', singleSlot(slot), null, fault);
    if (!stored.slots.control.slotEquals(memory.control, slot))
      findings.add('state', singleSlot(slot), null, 'where it stands in its moves is not stored as it is in memory');
  }
  if (stored.migrationHash !== memory.migrationHash)
    findings.addWithoutSlot('state', 'receipts or notes of moves are not stored as they are in memory');
  const { revision, clockMs } = memory.meta;
  const { meta } = stored;
  if (meta.revision !== revision || meta.clockMs !== clockMs)
    findings.addWithoutSlot(
      'state',
      `revision ${meta.revision} and clock ${meta.clockMs} are stored, ${revision} and ${clockMs} are in memory`,
    );
}

function storedTotalsMismatch(stored: SlotArrays, memory: SlotArrays, slot: number): string | null {
  if (sameCounts(stored, memory, slot) && sameDigest(stored, memory, slot)) return null;
  const describe = (totals: SlotArrays): string =>
    `${counted(totals.keys[slot]!, 'key')}, ${counted(totals.bytes[slot]!, 'byte')}`;
  const same = sameCounts(stored, memory, slot) ? ', with another digest' : '';
  return `the stored sums say ${describe(stored)}, those in memory ${describe(memory)}${same}`;
}

/** Of a slot that has left: what the state says is still there, in words; null: nothing. */
export function describeLeftovers(
  { slots, dirtyKeys, tombstones }: StoredState,
  { totals }: MemoryState,
  slot: number,
  aborted: boolean,
): string | null {
  const state = slots.control.state[slot];
  const [keys, idempotency] = aborted ? [0, 0] : [totals.keys[slot]!, totals.idempotency[slot]!];
  const parts = [
    ...(state === SlotState.None ? [] : [`it is in state ${STATES[state as SlotState]}`]),
    ...(keys === 0 ? [] : [`the sums count ${counted(keys, 'key')}`]),
    ...(idempotency === 0 ? [] : [`the sums count ${counted(idempotency, 'idempotency record')}`]),
    ...(aborted || dirtyKeys.count(slot) + tombstones.count(slot) === 0 ? [] : ['there are notes of a move']),
  ];
  return parts.length === 0 ? null : parts.join(', ');
}

/** An import of the slot was aborted last, and nothing has come since. */
export const wasAborted = ({ control }: MemoryState, slot: number): boolean =>
  control.state[slot] === SlotState.None && control.outcome[slot] === MoveOutcome.Aborted;

/**
 * What is on disk of a slot that has left is what an import has brought that began later and was aborted: it is being purged, and
 * nobody has forgotten it. A slot that was given away comes to NONE only when nothing counted is left of it, and an import opens
 * only then; so what the state counts there has come later.
 */
export function isAbortedImport(memory: MemoryState, slot: number, onDisk: number): boolean {
  return wasAborted(memory, slot) && onDisk <= memory.totals.keys[slot]! + memory.totals.idempotency[slot]!;
}

const STATES: Readonly<Record<SlotState, string>> = {
  [SlotState.None]: 'none',
  [SlotState.Own]: 'own',
  [SlotState.Exporting]: 'exporting',
  [SlotState.Frozen]: 'frozen',
  [SlotState.Purging]: 'purging',
  [SlotState.Importing]: 'importing',
};
