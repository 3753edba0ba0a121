/**
 * What a node offers to whoever speaks for clients (the HTTP room; the simulator's clients): requests as data, outcomes as
 * unions. Each area of the API has a file in `api/`; views of the administration are the JSON shapes of http-api.md, verbatim.
 */

import type { BalanceSettingsRequest, BalanceSettingsView, BalanceView, HotReport } from './balance.js';
import type { ClusterView, ReadinessView } from './cluster.js';
import type { LocateView, MapView } from './map.js';
import type { AddNodeRequest, LeaderView, MembersRequest, MembersView, NodeView } from './members.js';
import type { MoveRequest, PlanAction, PlanRequest, PlanView, ReceiptsView, ReshardRequest } from './plans.js';
import type { Result } from './result.js';
import type { SettingsRequest, SettingsView } from './settings.js';
import type { VerifyRequest, VerifyRunsView, VerifyView } from './verification.js';

export type * from './balance.js';
export type * from './cluster.js';
export * from './cluster-limits.js';
export type * from './errors.js';
export type * from './keys.js';
export type * from './map.js';
export type * from './members.js';
export type * from './plans.js';
export type * from './result.js';
export type * from './settings.js';
export type * from './verification.js';

export interface AdminService {
  cluster(timeoutMs: number): Promise<Result<ClusterView>>;
  /** `epoch` null: now. `waitEpoch`: answers once the map has reached it, or at the deadline with the map as it is. */
  map(epoch: number | null, waitEpoch: number | null, timeoutMs: number): Promise<Result<MapView>>;
  locate(key: Buffer): Result<LocateView>;
  reshard(request: ReshardRequest, timeoutMs: number): Promise<Result<PlanView>>;
  move(request: MoveRequest, timeoutMs: number): Promise<Result<PlanView>>;
  /** The plan as it is then: what is under way ends first. */
  steerPlan(id: string, action: PlanAction, timeoutMs: number): Promise<Result<PlanView>>;
  /** Without an id: the latest, with `history` (ids and states of all, newest first). */
  plan(
    id: string | null,
    timeoutMs: number,
  ): Promise<
    Result<
      PlanView & {
        readonly history?: readonly { readonly id: string; readonly state: string; readonly created: string }[];
      }
    >
  >;
  /** Of one plan, oldest first: those that follow the first `after`. */
  receipts(id: string, after: number, limit: number, timeoutMs: number): Promise<Result<ReceiptsView>>;
  /** The slots and keys that are asked for most, at most `limit` of each. */
  hot(limit: number, timeoutMs: number): Promise<Result<HotReport>>;
  balance(timeoutMs: number): Promise<Result<BalanceView>>;
  /** Starts a plan that relieves overloaded shards. Where there is nothing to move it is only `planned`: nothing was started. */
  startBalance(request: PlanRequest, timeoutMs: number): Promise<Result<PlanView>>;
  setBalance(request: BalanceSettingsRequest, timeoutMs: number): Promise<Result<BalanceSettingsView>>;
  /** The node as it is then: known to the cluster. Again for a node that belongs to it already: no effect. */
  addNode(request: AddNodeRequest, timeoutMs: number): Promise<Result<NodeView>>;
  /**
   * Begins to move the node's replicas off; once none is left, the node leaves the cluster for good. The answer is the node as
   * it is then (`draining`). Again: no effect, and `not_found` once it has left.
   */
  removeNode(id: string, timeoutMs: number): Promise<Result<NodeView>>;
  /** Begins to change the members of a shard; the answer is what has begun. `conflict` while another change is under way. */
  changeMembers(shard: string, request: MembersRequest, timeoutMs: number): Promise<Result<MembersView>>;
  members(shard: string, timeoutMs: number): Promise<Result<MembersView>>;
  /** Answers once `to` leads the shard. */
  transferLeader(shard: string, to: string, timeoutMs: number): Promise<Result<LeaderView>>;
  /** What is set for the whole cluster. */
  settings(timeoutMs: number): Promise<Result<SettingsView>>;
  /** Again: no effect. */
  changeSettings(request: SettingsRequest, timeoutMs: number): Promise<Result<SettingsView>>;
  /** Begins a verification, which this node carries on; `conflict` while it is at another one. */
  verify(request: VerifyRequest, timeoutMs: number): Promise<Result<VerifyView>>;
  /** From whichever node: the id tells which one knows it. */
  verification(id: string, timeoutMs: number): Promise<Result<VerifyView>>;
  verifications(timeoutMs: number): Promise<Result<VerifyRunsView>>;
  /** Again, or too late: no effect. */
  cancelVerification(id: string, timeoutMs: number): Promise<Result<VerifyView>>;
  readiness(): ReadinessView;
}
