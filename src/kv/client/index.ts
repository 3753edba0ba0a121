/** Package entry point: the TypeScript client. See docs/applications/client.md. */
/// <reference lib="es2022" preserve="true" />
/// <reference lib="esnext.disposable" preserve="true" />

export type { Access, Grant, Limits } from '../api/auth/access.js';
export type {
  AccessChanges,
  AccessSnapshot,
  BalanceLine,
  BalanceSettingsView,
  BalanceState,
  BalanceView,
  ClusterView,
  CompactionView,
  Consistency,
  ErrorCode,
  EventsView,
  EventView,
  Finding,
  HotView,
  IdentityView,
  LatencyView,
  LeaderView,
  LocateView,
  MapView,
  MembersView,
  NewTokenView,
  NodeView,
  OkToStopView,
  PlanMoveView,
  PlanView,
  ReceiptView,
  RecoveryView,
  ReplacementView,
  RoleView,
  SettingsView,
  StatsView,
  TokenView,
  UpgradeView,
  VerifyDifference,
  VerifyPlanView,
  VerifyReplicaView,
  VerifyRunsView,
  VerifyShardView,
  VerifySummary,
  VerifyView,
} from '../api/index.js';
export type { TokenOptions } from './admin/access-client.js';
export type { AdminClient, PlanHistory } from './admin/admin-client.js';
export type { AdminOperation, AdminRequest, AdminResponse } from './admin/admin-request.js';
export type * from './admin/types.js';
export {
  type Duration,
  type KeyInput,
  keyBytes,
  type LeaseInput,
  type TtlOptions,
  type ValueInput,
} from './arguments.js';
export type { Election } from './coordination/election.js';
export type { Lease, LeaseOptions } from './coordination/lease.js';
export type { LeaseGrant, LeaseInfo, LockInfo } from './coordination/lease-calls.js';
export type { Lock } from './coordination/lock.js';
export type { LockOptions } from './coordination/lock-request.js';
export type { Snapshot, SnapshotsOptions } from './coordination/snapshots.js';
export type { StreamOptions } from './coordination/staleness.js';
export type { Transaction, TxnJson, TxnResult, TxnResultJson } from './coordination/transaction.js';
export type { WatchOptions } from './coordination/watch.js';
export type { WatchEvent } from './coordination/watch-events.js';
export {
  LeaseLost,
  LockLost,
  LockTimeout,
  LogTruncated,
  OutcomeUnknown,
  type Problem,
  QuorateError,
} from './errors.js';
export { encodeBytes, encodeKeyPath } from './key-path.js';
export type { BatchOperation, BatchResults } from './keys/batch.js';
export type { Updater } from './keys/update.js';
export { KeyvQuorate } from './keyv.js';
export type { Log } from './logs/log.js';
export type { LogEntry, LogReadOptions, PositionInput } from './logs/log-reader.js';
export { QuorateClient } from './quorate-client.js';
export type { ClientClock, ClientRandom, ClientTimer } from './system-ports.js';
export type * from './transact/scope.js';
export { type AxiosSend, createAxiosSend } from './transport/axios-send.js';
export { type HttpRequest, type HttpResponse, type HttpSend, NotSent } from './transport/http-send.js';
export type * from './types.js';
