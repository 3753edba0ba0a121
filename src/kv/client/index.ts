/** Package entry point: the TypeScript client. See docs/client.md. */
export type {
  BalanceLine,
  BalanceSettingsView,
  BalanceState,
  BalanceView,
  ClusterView,
  Consistency,
  ErrorCode,
  HotView,
  LeaderView,
  LocateView,
  MapView,
  MembersView,
  NodeView,
  PlanMoveView,
  PlanView,
  ReceiptView,
  SettingsView,
  UpgradeView,
  VerifyDifference,
  VerifyPlanView,
  VerifyReplicaView,
  VerifyRunsView,
  VerifyShardView,
  VerifySummary,
  VerifyView,
} from '../api/index.js';
export type { PlanHistory } from './admin/admin-client.js';
export type { AdminOperation, AdminRequest, AdminResponse } from './admin/admin-request.js';
export type * from './admin/types.js';
export { OutcomeUnknown, type Problem, QuorateError } from './errors.js';
export { encodeBytes, encodeKeyPath, type KeyInput, keyBytes } from './key-path.js';
export { QuorateClient } from './quorate-client.js';
export type { ClientClock, ClientRandom } from './system-ports.js';
export { type AxiosSend, createAxiosSend } from './transport/axios-send.js';
export { type HttpRequest, type HttpResponse, type HttpSend, NotSent } from './transport/http-send.js';
export type * from './types.js';
