/** Package entry point: the TypeScript client. See docs/applications/client.md. */
/// <reference lib="es2022" preserve="true" />
/// <reference lib="esnext.disposable" preserve="true" />

export type { Access, Grant, Limits } from '../api/auth/access.ts';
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
  QuotaView,
  ReceiptView,
  RecoveryView,
  ReplacementView,
  RoleView,
  SettingsView,
  StatsView,
  TokenView,
  UpgradeView,
  UsageView,
  VerifyDifference,
  VerifyPlanView,
  VerifyReplicaView,
  VerifyRunsView,
  VerifyShardView,
  VerifySummary,
  VerifyView,
} from '../api/index.ts';
export type { TokenOptions } from './admin/access-client.ts';
export type { AdminClient, PlanHistory } from './admin/admin-client.ts';
export type { AdminOperation, AdminRequest, AdminResponse } from './admin/admin-request.ts';
export type * from './admin/types.ts';
export {
  type Duration,
  type KeyInput,
  keyBytes,
  type LeaseInput,
  type TtlOptions,
  type ValueInput,
} from './arguments.ts';
export type { Election } from './coordination/election.ts';
export type { Lease, LeaseOptions } from './coordination/lease.ts';
export type { LeaseGrant, LeaseInfo, LockInfo } from './coordination/lease-calls.ts';
export type { Lock } from './coordination/lock.ts';
export type { LockOptions } from './coordination/lock-request.ts';
export type { Snapshot, SnapshotsOptions } from './coordination/snapshots.ts';
export type { StreamOptions } from './coordination/staleness.ts';
export type { Transaction, TxnJson, TxnResult, TxnResultJson } from './coordination/transaction.ts';
export type { WatchOptions } from './coordination/watch.ts';
export type { WatchEvent } from './coordination/watch-events.ts';
export {
  LeaseLost,
  LockLost,
  LockTimeout,
  LogTruncated,
  OutcomeUnknown,
  type Problem,
  QuorateError,
} from './errors.ts';
export { encodeBytes, encodeKeyPath } from './key-path.ts';
export type { BatchOperation, BatchResults } from './keys/batch.ts';
export type { Updater } from './keys/update.ts';
export type { View, ViewListOptions } from './keys/view.ts';
export { KeyvQuorate } from './keyv.ts';
export type { ConsumeOptions, EntryHandler } from './logs/consumer.ts';
export type { Log, TrimOptions } from './logs/log.ts';
export type { LogEntry, LogInfo } from './logs/log-calls.ts';
export type { LogReadOptions, PositionInput } from './logs/log-reader.ts';
export { QuorateClient } from './quorate-client.ts';
export type { ClientClock, ClientRandom, ClientTimer } from './system-ports.ts';
export type * from './transact/scope.ts';
export { type AxiosSend, createAxiosSend } from './transport/axios-send.ts';
export { type HttpRequest, type HttpResponse, type HttpSend, NotSent } from './transport/http-send.ts';
export type * from './types.ts';
