/** Public interface of the shard state machine. See docs/design/storage.md. */
export type {
  KvRecord,
  ListItem,
  WriteResult,
} from '../../api/data/keys.ts';
export type { BackupPage, BackupView } from './backup/backup-view.ts';
export {
  addsData,
  commandWithTraits,
  decodeCommand,
  decodeKeyWrite,
  encodeCommand,
  hasExpiryTime,
  hasIdempotencyKey,
  hasTtl,
  isBatch,
  isTxn,
  levelOf,
  levelOfCommand,
  mayGrow,
  setTimestamp,
  toClusterTime,
} from './command-codec.ts';
export { type BatchCommand, placesOf } from './commands/batch.ts';
export { deleteAtRevision } from './commands/delete-keys.ts';
export { type DueRecord, type ExpireCommand, RECORDS_PER_PACK } from './commands/expire.ts';
export { IDEMPOTENCY_TTL_MS, MAX_TIMESTAMP_LAG_MS, RETRY_PERIOD_MS } from './commands/idempotency.ts';
export type { PinnedRecords } from './commands/list.ts';
export type { RecordSource, RecordView } from './commands/record-view.ts';
export { COMMAND_HEAD_BYTES, TIMESTAMP_AT } from './format/command-fields.ts';
export { decodeChanges, decodeCommits, decodeEvents, type HistoryEvent } from './format/event-codec.ts';
export {
  hasNameIn,
  isInRanges,
  keyRangeOf,
  type LockRange,
  lockRange,
  type NameRange,
  nameRange,
  reachSlots,
  slotsOfRange,
} from './format/lock-ranges.ts';
export { txnName } from './format/txn-codec.ts';
export {
  appendsOf,
  awaitedKeysOf,
  distinctKeys,
  keysOf,
  keysOfMember,
  keysOfMembers,
  type LockKey,
  lockKey,
  lockKeyOf,
  lockName,
  logTailsOf,
  readKeysOf,
  writtenNames,
} from './format/txn-keys.ts';
export type {
  Committed,
  CommittedTxn,
  Decision,
  Declined,
  MemberParts,
  ShardVote,
  StepResult,
  TxnId,
  TxnPart,
  Verdict,
  Vote,
  WrittenPart,
} from './format/txn-types.ts';
export type { ListPage, ListRequest, LookupResult, NotServing } from './format/types.ts';
export { BLOCKED_CAUSES, type Blocked, LOCKED } from './format/types.ts';
export { KvStateMachine } from './kv-state-machine.ts';
export type { Export } from './migration/record-export.ts';
export { SLOT_RESULTS } from './migration/slot-transitions.ts';
export type { SlotCopy } from './recovery/slot-copies.ts';
export { isWrite, isWriteResult, type KvCommand, type KvResult } from './registry.ts';
export { decodeLookup, decodeResult, encodeLookup, encodeResult } from './result-codec.ts';
export type { FolderSize } from './sizes/folder-tally.ts';
export type { HistoryLimits } from './state/history.ts';
export type { QuotaCount } from './state/quota-counts.ts';
export { IdempotencyChecks } from './state/store-state.ts';
export type { JournalSize } from './state/totals-table.ts';
export type { Prepared, TxnView } from './state/txn-table.ts';
export { splitter } from './txn/commit-command.ts';
export { allHold, commitRevision, conclude, miscountedSlot, positionsOf } from './txn/conclude.ts';
export { DEFERRED } from './txn/member-loading.ts';
export { membersOf, NO_SHIFT } from './txn/members.ts';
export { decodePart, encodePart, traitsOf, traitsOfAll } from './txn/part-codec.ts';
export type { Commit } from './txn/participant-commands.ts';
export { hasSmallRanges } from './txn/range-votes.ts';
export { hasGets } from './txn/read-limit.ts';
export type { ReadPart } from './txn/read-part.ts';
export { isRefutable } from './txn/refute.ts';
export { emptyPart, type ShardPart, split } from './txn/split.ts';
export type { Checkpoint, CheckpointReport, CheckpointRequest } from './verify/checkpoint.ts';
export type { ScanPace } from './verify/each-row.ts';
export type { Finding } from './verify/findings.ts';
export type { ListedRecord, RecordListing } from './verify/record-listing.ts';
