/**
 * Each batch of the log says up to where its segment was synced before it, and by that recovery tells a torn tail from corruption (F34).
 * One that says too much does harm only if a power cut keeps it and tears what came before.
 */
import { BATCH_HEADER_BYTES } from '../../../src/raft/log/record-codec.js';

/** In a batch's header (record-codec.ts). */
const OFFSET_AT = 32;
const SYNCED_AT = 36;

/** Of bytes that are written at `offset` into a segment which a power cut may change from `unsyncedFrom` on. What is wrong, or null. */
export function syncedFault(bytes: Uint8Array, offset: number, unsyncedFrom: number): string | null {
  // A segment begins with a header of its own.
  if (offset === 0 || bytes.length < BATCH_HEADER_BYTES) return null;
  const header = new DataView(bytes.buffer, bytes.byteOffset);
  if (header.getUint32(OFFSET_AT, true) !== offset) return null;
  const said = header.getUint32(SYNCED_AT, true);
  return said > unsyncedFrom
    ? `a batch says that ${said} bytes of its segment are synced, and ${unsyncedFrom} are`
    : null;
}
