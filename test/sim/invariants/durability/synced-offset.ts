/**
 * Checks the synced offset in each log batch header, which recovery uses to tell a torn tail from corruption. An
 * overstated offset would otherwise show only if a power cut kept that batch and tore an earlier one.
 */
import { BATCH_HEADER_BYTES } from '../../../../src/raft/log/segments/record-codec.ts';

/** Field offsets in a batch header. */
const OFFSET_AT = 32;
const SYNCED_AT = 36;

const wordAt = (bytes: Uint8Array, at: number): number =>
  new DataView(bytes.buffer, bytes.byteOffset).getUint32(at, true);

/** True if the write is a batch, as opposed to zero fill or a segment header. */
export const isBatchAt = (bytes: Uint8Array, offset: number): boolean =>
  offset !== 0 && bytes.length >= BATCH_HEADER_BYTES && wordAt(bytes, OFFSET_AT) === offset;

/** Checks a write at `offset` to a segment that is synced below `unsyncedFrom`. Returns the violation, or null. */
export function checkSyncedOffset(bytes: Uint8Array, offset: number, unsyncedFrom: number): string | null {
  if (!isBatchAt(bytes, offset)) return null;
  const claimed = wordAt(bytes, SYNCED_AT);
  return claimed > unsyncedFrom ? `a batch claims ${claimed} synced bytes, but only ${unsyncedFrom} are synced` : null;
}
