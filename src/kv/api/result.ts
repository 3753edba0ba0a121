/** The result type of API calls: a value, or an error to report to the client. */
import type { ErrorCode } from './errors.ts';

export type BranchName = 'success' | 'failure';

/** Identifies an operation of a transaction. */
export interface OperationPosition {
  readonly branch: BranchName;
  readonly index: number;
}

export interface ApiError {
  readonly code: ErrorCode;
  /** A human-readable explanation. */
  readonly detail: string;
  readonly shard?: string;
  readonly slot?: number;
  readonly epoch?: number;
  readonly leader?: string;
  readonly phase?: string;
  /** With `unavailable`, `no_leader`, `lock_held`, `not_found`, `conflict` or `overloaded`: a cause that a prompt retry does not cure. */
  readonly reason?:
    | 'disk_full'
    | 'shard_lost'
    | 'key_locked'
    | 'not_a_lock'
    | 'node_left'
    | 'layout_changed'
    | 'watch_limit';
  /** With the reasons `shard_lost` and `key_locked`: how long `shard` has been without a leader. */
  readonly outageMs?: number;
  /** With `out_of_range`: the counter. */
  readonly key?: Buffer;
  /** With `log_truncated`: the cursor that skips the missing entries. */
  readonly resumeAfter?: string;
  /** With `out_of_range` in a transaction: the increment. Clients do not see it. */
  readonly operation?: OperationPosition;
}

export interface Failure {
  readonly ok: false;
  readonly error: ApiError;
}

export type Result<T> = { readonly ok: true; readonly value: T } | Failure;

export const ok = <T>(value: T): Result<T> => ({ ok: true, value });

export const fail = (code: ErrorCode, detail: string): Failure => ({ ok: false, error: { code, detail } });

/** The error for a feature that is above the cluster's feature level. */
export const upgradeRequired = (feature: string): Failure =>
  fail('upgrade_required', `to use ${feature}, upgrade every node and run 'quorate upgrade finalize'`);

/** The response to a request for a plan whose `if_layout` is outdated. */
export const layoutChanged = (detail: string): Failure => ({
  ok: false,
  error: { code: 'conflict', detail, reason: 'layout_changed' },
});

/** The response to the removal of a node that is already gone, as opposed to one that never was a member. */
export const nodeLeft = (node: string): Failure => ({
  ok: false,
  error: { code: 'not_found', detail: `${node} has left the cluster`, reason: 'node_left' },
});
