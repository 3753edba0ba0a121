export { IDEMPOTENCY_LIFE_MS } from './commands/idempotency.js';
export {
  addsData,
  COMMAND_HEAD_BYTES,
  decodeCommand,
  encodeCommand,
  hasToken,
  isWrite,
  needsTime,
  stampCommand,
  writeTarget,
} from './format/command-codec.js';
export { KEY_MAX_BYTES } from './format/command-format.js';
export * from './format/commands.js';
export { CorruptStateError } from './format/corrupt-state-error.js';
export { FINGERPRINT_BYTES, isIdempotencyKey } from './format/idempotency-codec.js';
export { decodeLookup, decodeResult, encodeLookup, encodeResult, type Undecodable } from './format/result-codec.js';
export { KvStateMachine, type MarkTaker } from './kv-state-machine.js';
export type { ExportCursor, ExportPage } from './migration/exports.js';
export { PURGE_RECORDS } from './state/exported-records.js';
export type { JournalSize } from './state/totals-table.js';
export type { Finding, FindingKind } from './verify/findings.js';
export type { MarkedView, ViewReport, ViewRequest } from './verify/marked-view.js';
export type { ListedRecord, RecordListing } from './verify/record-listing.js';
export type { Pace } from './verify/view-rows.js';
