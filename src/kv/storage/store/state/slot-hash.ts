/**
 * Hashes the state and totals of one slot. A shard's hash is the sum of its slots' hashes, so it can be updated
 * incrementally. It is compared between replicas and never stored.
 */
import { SLOT_COUNT, SlotState } from '../../../../shardctrl/index.ts';
import { hash, hashWords } from '../../../api/format/digest.ts';
import type { SlotArrays } from '../format/slot-totals.ts';
import type { SlotControl } from './slot-control.ts';

const HASH_SEED = 0x77c1a0f3;

/** Caches the hashes of slots that are owned, empty and never moved, as most are in a new store. */
const unmovedHashes = new Uint32Array(SLOT_COUNT * 4);
const unmovedCached = new Uint8Array(SLOT_COUNT);

/** True if the slot is in its initial state. Such a slot hashes to zero, whether or not it has a stored row. */
function isBlank({ state, outcome, move, highestMove }: SlotControl, totals: SlotArrays, slot: number): boolean {
  return (
    state[slot] === SlotState.None &&
    outcome[slot] === 0 &&
    move[slot] === 0 &&
    highestMove[slot] === 0 &&
    totals.keys[slot] === 0 &&
    totals.idempotency[slot] === 0
  );
}

/** Checks every field, because the hash must expose inconsistent totals. */
function totalsAreZero({ keys, idempotency, bytes, digest }: SlotArrays, slot: number): boolean {
  for (let i = slot * 4; i < slot * 4 + 4; i++) if (digest[i] !== 0) return false;
  return keys[slot] === 0 && idempotency[slot] === 0 && bytes[slot] === 0;
}

/** Writes the slot's hash to the four words at `hashes[slot * 4]`. */
export function hashSlot(control: SlotControl, totals: SlotArrays, slot: number, hashes: Uint32Array): void {
  if (isBlank(control, totals, slot)) {
    hashes.fill(0, slot * 4, slot * 4 + 4);
    return;
  }
  const unmoved = control.state[slot] === SlotState.Own && control.isUnmoved(slot) && totalsAreZero(totals, slot);
  if (unmoved && unmovedCached[slot] === 1) {
    for (let i = slot * 4; i < slot * 4 + 4; i++) hashes[i] = unmovedHashes[i]!;
    return;
  }
  serializeSlot(control, totals, slot);
  hashWords(HASH_SEED ^ slot, slotWords);
  for (let i = 0; i < 4; i++) hashes[slot * 4 + i] = hash[i]!;
  if (!unmoved) return;
  for (let i = 0; i < 4; i++) unmovedHashes[slot * 4 + i] = hash[i]!;
  unmovedCached[slot] = 1;
}

/** The hash input: eight doubles and the digest, in native byte order. */
const SLOT_BYTES = 80;
const slotBuffer = new ArrayBuffer(SLOT_BYTES);
const slotNumbers = new Float64Array(slotBuffer, 0, 8);
const slotDigest = new Uint32Array(slotBuffer, 64, 4);
const slotWords = new Int32Array(slotBuffer);

function serializeSlot(control: SlotControl, totals: SlotArrays, slot: number): void {
  slotNumbers[0] = control.state[slot]! + 256 * control.outcome[slot]!;
  slotNumbers[1] = control.move[slot]!;
  slotNumbers[2] = control.highestMove[slot]!;
  slotNumbers[3] = control.freezeRound[slot]!;
  slotNumbers[4] = control.fencedRound[slot]!;
  slotNumbers[5] = totals.keys[slot]!;
  slotNumbers[6] = totals.bytes[slot]!;
  slotNumbers[7] = totals.idempotency[slot]!;
  for (let i = 0; i < 4; i++) slotDigest[i] = totals.digest[slot * 4 + i]!;
}
