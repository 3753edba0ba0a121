/** Public interface of the shard state machine. See docs/design/storage.md. */
export type {
  KvRecord,
  ListItem,
  WriteResult,
} from '../../api/data/keys.js';
export type { BackupPage, BackupView } from './backup/backup-view.js';
export {
  addsData,
  decodeCommand,
  decodeKeyWrite,
  encodeCommand,
  hasExpiryTime,
  hasIdempotencyKey,
  hasTtl,
  isKeyWrite,
  isTxn,
  levelOf,
  setTimestamp,
  toClusterTime,
} from './command-codec.js';
export { joinWrites, MAX_BATCH_STORED_BYTES } from './commands/batch.js';
export type { DueRecord, ExpireCommand } from './commands/expire.js';
export { IDEMPOTENCY_TTL_MS, MAX_TIMESTAMP_LAG_MS, RETRY_PERIOD_MS } from './commands/idempotency.js';
export type { PinnedRecords } from './commands/list.js';
export { COMMAND_HEAD_BYTES, TIMESTAMP_AT } from './format/command-fields.js';
export { decodeChanges, decodeCommits, decodeEvents, type HistoryEvent } from './format/event-codec.js';
export {
  hasNameIn,
  isInRanges,
  type LockRange,
  lockRange,
  type NameRange,
  nameRange,
  reachSlots,
  slotsOfRange,
} from './format/lock-ranges.js';
export { txnName } from './format/txn-codec.js';
export {
  appendsOf,
  awaitedKeysOf,
  distinctKeys,
  keysOf,
  keysOfMembers,
  type LockKey,
  lockKey,
  lockName,
  logTailsOf,
  readNames,
  writtenNames,
} from './format/txn-keys.js';
export type {
  Committed,
  CommittedTxn,
  Decision,
  Declined,
  MemberParts,
  StepResult,
  TxnId,
  TxnPart,
  Verdict,
  Vote,
  WrittenPart,
} from './format/txn-types.js';
export type { ListPage, ListRequest, LookupResult, NotServing } from './format/types.js';
export { type Blocked, LOCKED } from './format/types.js';
export { KvStateMachine } from './kv-state-machine.js';
export type { Export } from './migration/record-export.js';
export { SLOT_RESULTS } from './migration/slot-transitions.js';
export type { SlotCopy } from './recovery/slot-copies.js';
export { isWrite, isWriteResult, type KvCommand, type KvResult } from './registry.js';
export { decodeLookup, decodeResult, encodeLookup, encodeResult } from './result-codec.js';
export type { HistoryLimits } from './state/history.js';
export { IdempotencyChecks } from './state/store-state.js';
export type { JournalSize } from './state/totals-table.js';
export type { Prepared, TxnView } from './state/txn-table.js';
export type { ShardVote } from './txn/commit-command.js';
export { allHold, commitRevision, conclude, miscountedSlot, positionsOf } from './txn/conclude.js';
export { DEFERRED } from './txn/member-loading.js';
export { membersOf, NO_SHIFT } from './txn/members.js';
export { decodePart, encodePart, traitsOf, traitsOfAll } from './txn/part-codec.js';
export type { Commit } from './txn/participant-commands.js';
export { hasSmallRanges } from './txn/range-votes.js';
export type { ReadPart } from './txn/read-part.js';
export { isRefutable } from './txn/refute.js';
export { emptyPart, type ShardPart, split } from './txn/split.js';
export type { Checkpoint, CheckpointReport, CheckpointRequest } from './verify/checkpoint.js';
export type { ScanPace } from './verify/each-row.js';
export type { Finding } from './verify/findings.js';
export type { ListedRecord, RecordListing } from './verify/record-listing.js';
