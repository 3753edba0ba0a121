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
  VerifyDifference,
  VerifyPlanView,
  VerifyReplicaView,
  VerifyRunsView,
  VerifyShardView,
  VerifySummary,
  VerifyView,
} from '../api/index.js';
export type { AdminOperation, AdminRequest, AdminResponse } from './admin-request.js';
export { type AxiosSend, createAxiosSend } from './axios-send.js';
export { OutcomeUnknown, type Problem, QuorateError } from './errors.js';
export { type HttpRequest, type HttpResponse, type HttpSend, NotSent } from './http-send.js';
export { encodeBytes, encodeKeyPath, type KeyInput, keyBytes } from './key-path.js';
export { type PlanHistory, QuorateClient } from './quorate-client.js';
export type { ClientClock, ClientRandom } from './system-ports.js';
export type * from './types.js';
