/** Compares the rows read from a checkpoint with the in-memory state at the same log index. */
import { MoveOutcome, SLOT_COUNT, type SlotRanges, SlotState, slotsOf } from '../../../../shardctrl/index.ts';
import type { SlotArrays } from '../format/slot-totals.ts';
import type { Findings } from './findings.ts';
import type { MemoryState } from './memory-state.ts';
import type { RecordScan } from './record-scan.ts';
import { sameCounts, sameDigest } from './slot-arrays.ts';
import type { StoredState } from './stored-state.ts';

const singleSlot = (slot: number): SlotRanges => [[slot, slot]];
const counted = (count: number, what: string): string => `${count} ${what}${count === 1 ? '' : 's'}`;

function countDetail(read: number, memory: number, what: string): string[] {
  if (read === memory) return [];
  const difference = counted(Math.abs(read - memory), what);
  return [`${difference} ${read < memory ? 'missing' : 'too many'} (${read} on disk, ${memory} expected)`];
}

/** Describes how a slot's records differ from its totals, or returns null. */
function totalsMismatch(read: SlotArrays, memory: SlotArrays, slot: number): string | null {
  if (sameCounts(read, memory, slot) && sameDigest(read, memory, slot)) return null;
  const details = [
    ...countDetail(read.keys[slot]!, memory.keys[slot]!, 'key'),
    ...countDetail(read.idempotency[slot]!, memory.idempotency[slot]!, 'idempotency record'),
  ];
  if (details.length > 0) return details.join(', ');
  const [bytes, expected] = [read.bytes[slot]!, memory.bytes[slot]!];
  return bytes === expected
    ? 'record counts match but the digest differs'
    : `${bytes} bytes on disk, ${expected} expected`;
}

/**
 * Reports and returns the slots whose records or indexes are wrong. Does not report a digest mismatch that a corrupt
 * record already explains.
 */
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

/** Reports differences between stored and in-memory metadata. */
export function checkStoredState(stored: StoredState, memory: MemoryState, findings: Findings): void {
  for (let slot = 0; slot < SLOT_COUNT; slot++) {
    const fault = storedTotalsMismatch(stored.slots, memory.totals, slot);
    if (fault !== null) findings.add('state', singleSlot(slot), null, fault);
    if (!stored.slots.control.slotEquals(memory.control, slot))
      findings.add('state', singleSlot(slot), null, 'stored migration state differs from memory');
  }
  if (stored.migrationHash !== memory.migrationHash)
    findings.addWithoutSlot('state', 'stored transactions, receipts, dirty keys or tombstones differ from memory');
  const { revision, clockMs, level } = memory.meta;
  const { meta } = stored;
  if (meta.level !== level) findings.addWithoutSlot('state', `level ${meta.level} is stored, ${level} is in memory`);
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
  return `stored totals are ${describe(stored)}, those in memory ${describe(memory)}${same}`;
}

/** Describes what the state still holds of a slot that should be purged, or returns null. */
export function describeLeftovers(
  { slots, dirtyKeys, tombstones }: StoredState,
  { totals, control }: MemoryState,
  slot: number,
): string | null {
  const state = slots.control.state[slot];
  // A later import that was aborted may have left tombstones, for whose deletion no move waits.
  const aborted = control.state[slot] === SlotState.None && control.outcome[slot] === MoveOutcome.Aborted;
  const [keys, idempotency] = [totals.keys[slot]!, totals.idempotency[slot]!];
  const parts = [
    ...(state === SlotState.None ? [] : [`slot is in state ${STATES[state as SlotState]}`]),
    ...(keys === 0 ? [] : [`the totals count ${counted(keys, 'key')}`]),
    ...(idempotency === 0 ? [] : [`the totals count ${counted(idempotency, 'idempotency record')}`]),
    ...(aborted || dirtyKeys.count(slot) + tombstones.count(slot) === 0 ? [] : ['dirty keys or tombstones remain']),
  ];
  return parts.length === 0 ? null : parts.join(', ');
}

const STATES: Readonly<Record<SlotState, string>> = {
  [SlotState.None]: 'none',
  [SlotState.Own]: 'own',
  [SlotState.Exporting]: 'exporting',
  [SlotState.Frozen]: 'frozen',
  [SlotState.Importing]: 'importing',
};
