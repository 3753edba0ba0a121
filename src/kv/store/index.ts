export { IDEMPOTENCY_TTL_MS } from './commands/idempotency.js';
export {
  addsData,
  COMMAND_HEAD_BYTES,
  decodeCommand,
  encodeCommand,
  hasIdempotencyKey,
  hasTtl,
  isWrite,
  stampCommand,
  writeTarget,
} from './format/command-codec.js';
export { KEY_MAX_BYTES } from './format/command-format.js';
export * from './format/commands.js';
export { CorruptStateError } from './format/corrupt-state-error.js';
export { FINGERPRINT_BYTES, isIdempotencyKey } from './format/idempotency-codec.js';
export { decodeLookup, decodeResult, encodeLookup, encodeResult, type Undecodable } from './format/result-codec.js';
export { type CheckpointCallback, KvStateMachine } from './kv-state-machine.js';
export type { ExportCursor, ExportPage } from './migration/export-scan.js';
export { PURGE_RECORDS } from './state/export-cache.js';
export type { JournalSize } from './state/totals-table.js';
export type { Checkpoint, CheckpointReport, CheckpointRequest } from './verify/checkpoint.js';
export type { Finding, FindingKind } from './verify/findings.js';
export type { ListedRecord, RecordListing } from './verify/record-listing.js';
export type { ScanThrottle } from './verify/throttled-scan.js';
