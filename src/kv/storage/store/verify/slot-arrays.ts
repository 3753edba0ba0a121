/** Fills and compares arrays of slot totals. */
import { addHash } from '../../../api/format/digest.ts';
import type { SlotArrays } from '../format/slot-totals.ts';

/** Adds a record to a slot's totals. If `hashed`, its hash must be in `hash` (see digest.ts). */
export function countRecord(totals: SlotArrays, slot: number, bytes: number, isKey: boolean, hashed: boolean): void {
  const counts = isKey ? totals.keys : totals.idempotency;
  counts[slot] = counts[slot]! + 1;
  totals.bytes[slot] = totals.bytes[slot]! + bytes;
  if (hashed) addHash(totals.digest, slot);
}

export const sameCounts = (a: SlotArrays, b: SlotArrays, slot: number): boolean =>
  a.keys[slot] === b.keys[slot] && a.idempotency[slot] === b.idempotency[slot] && a.bytes[slot] === b.bytes[slot];

export function sameDigest(a: SlotArrays, b: SlotArrays, slot: number): boolean {
  for (let i = slot * 4; i < slot * 4 + 4; i++) if (a.digest[i] !== b.digest[i]) return false;
  return true;
}
