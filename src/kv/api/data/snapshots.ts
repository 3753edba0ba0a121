/** Snapshots: key ranges that stay readable as of one instant. See docs/design/snapshots.md. */
import type { Result } from '../result.ts';
import type { KeyRange, RequestContext } from './keys.ts';

/** The feature level of snapshots, and of lists with a delimiter. */
export const SNAPSHOT_LEVEL = 6;

/** A snapshot expires when it has not been used for `idleMs`, and at the latest after `lifetimeMs`. */
export const SNAPSHOT_LIMITS = { idleMs: 60_000, lifetimeMs: 3_600_000 } as const;

export const SNAPSHOT_ID = /^[\w-]{23,200}$/;

export interface SnapshotRequest {
  readonly ranges: readonly KeyRange[];
  /** The `idempotencyScope` of the token. No other can release the snapshot, whose id is part of its cursors. */
  readonly owner: string;
  /** The client has opened it on purpose, and not only for a list. It gives way to a new snapshot last. */
  readonly isHeld: boolean;
}

export interface SnapshotsService {
  /** Resolves to the id, with which lists and gets on any node can read within each of the ranges. */
  open(request: SnapshotRequest, context: RequestContext): Promise<Result<string>>;
  /** Counts as a use, and makes the snapshot `isHeld`. Fails with `snapshot_expired`. */
  renew(id: string, context: RequestContext): Promise<Result<unknown>>;
  /** Succeeds also if the snapshot has expired. Does nothing to that of another owner. */
  release(id: string, owner: string, context: RequestContext): Promise<Result<unknown>>;
}
