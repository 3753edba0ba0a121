/**
 * Each batch of the log says up to where its segment was synced before it, and by that recovery tells a torn tail from corruption (F34).
 * One that says too much does harm only if a power cut keeps it and tears what came before.
 */
import { BATCH_HEADER_BYTES } from '../../../../src/raft/log/segments/record-codec.js';

/** In a batch's header (record-codec.ts). */
const OFFSET_AT = 32;
const SYNCED_AT = 36;

const wordAt = (bytes: Uint8Array, at: number): number =>
  new DataView(bytes.buffer, bytes.byteOffset).getUint32(at, true);

/** Not zeros, nor the header that a segment begins with. */
export const isBatchAt = (bytes: Uint8Array, offset: number): boolean =>
  offset !== 0 && bytes.length >= BATCH_HEADER_BYTES && wordAt(bytes, OFFSET_AT) === offset;

/** Of bytes that are written at `offset` into a segment which a power cut may change from `unsyncedFrom` on. What is wrong, or null. */
export function syncedFault(bytes: Uint8Array, offset: number, unsyncedFrom: number): string | null {
  if (!isBatchAt(bytes, offset)) return null;
  const said = wordAt(bytes, SYNCED_AT);
  return said > unsyncedFrom
    ? `a batch says that ${said} bytes of its segment are synced, and ${unsyncedFrom} are`
    : null;
}
