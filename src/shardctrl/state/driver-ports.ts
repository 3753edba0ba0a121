/** The interfaces through which drivers read the controller state, propose commands and trace. */

import type { GroupId } from '../../raft/index.ts';
import type { MemberChange } from '../model/member-change.ts';
import type { PlanState, SlotBatch, Tombstone } from '../model/plan.ts';
import type { ClusterSettings } from '../model/settings.ts';
import type { ShardMap } from '../model/shard-map.ts';
import type { VerificationRecord } from '../model/verification.ts';
import type { ControllerCommand } from './commands/registry.ts';
import type { ControllerResult } from './commands/result.ts';

/** The local replica's state, implemented by `ControllerStateMachine`. */
export interface ControllerView {
  /** Null until the cluster is initialised. */
  map(): ShardMap | null;
  /** The unfinished plan, which may be paused or ending. */
  runningPlan(): PlanState | null;
  /** Batches in flight. */
  batches(): readonly SlotBatch[];
  /** Membership changes in flight, at most one per group. */
  changes(): readonly MemberChange[];
  tombstones(): ReadonlyMap<GroupId, Tombstone>;
  settings(): ClusterSettings;
  verification(shard: GroupId): VerificationRecord | undefined;
}

/** Driver commands are idempotent, so any outcome other than `applied` can be retried. */
export type ControllerProposalOutcome =
  /** Applied locally and visible in `state()`. */
  | { readonly kind: 'applied'; readonly result: ControllerResult; readonly index: number }
  /** Not in the log: this node is not the leader, or too much is uncommitted. */
  | { readonly kind: 'rejected' }
  /** May or may not be in the log. */
  | { readonly kind: 'unknown' };

export interface ControllerPort {
  /** Called only while this node is the leader and has applied an entry of its term. */
  state(): ControllerView;
  propose(command: ControllerCommand): Promise<ControllerProposalOutcome>;
  /** Calls `listener` when `state()` may have changed. Returns the unsubscribe function. */
  onChange(listener: () => void): () => void;
}

export interface DriverSpan {
  readonly traceId: string;
  child(name: string): DriverSpan;
  /** Ends the span when `work` settles. */
  endWith(work: Promise<unknown>): void;
}

export interface DriverTracer {
  /** Starts a trace. Returns undefined if it is not sampled. */
  start(name: string, attributes: Readonly<Record<string, string | number>>): DriverSpan | undefined;
}
