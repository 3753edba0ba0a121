/** Requests that read and delete the entries of a log. Appending is a write; see keys.ts. */
import type { Result } from '../result.ts';
import type { Idempotency, ListedItem, RequestContext } from './keys.ts';
import type { LogCursor } from './log-keys.ts';

export interface LogReadRequest {
  readonly log: Buffer;
  readonly after: LogCursor | 'oldest' | 'latest';
  readonly limit: number;
  /** How long to wait if there is no entry yet, on top of the request's timeout. */
  readonly waitMs: number;
}

export interface LogPage {
  /** Consecutive entries. The last one is the entry of `cursor`. */
  readonly entries: readonly ListedItem[];
  /** Where the next read continues. */
  readonly cursor: LogCursor;
  /** The position of the oldest entry that is stored, or null if none is. */
  readonly first: bigint | null;
  /** The position of the latest append, or 0. */
  readonly last: bigint;
}

export interface LogConsumer {
  readonly name: string;
  readonly position: bigint;
}

export interface LogDeletionRequest {
  readonly log: Buffer;
  /** Deletes only the entries below this position. If null, deletes all entries and then the consumers. */
  readonly before: bigint | null;
  /** With `before`, also deletes the entries that a consumer has yet to process. */
  readonly force: boolean;
  /** What the previous request has left to do, if the client has passed it on. */
  readonly rest: PositionRange | null;
  /** Has no effect below feature level 6. */
  readonly idempotency?: Idempotency | null;
}

/** From `start` up to, but not including, `end`. */
export interface PositionRange {
  readonly start: bigint;
  readonly end: bigint;
}

export interface LogDeletion {
  /** The number of deleted entries. */
  readonly count: number;
  /** Null if nothing is left to do. */
  readonly rest: PositionRange | null;
  /** The consumer at whose position the deletion ends, if that is before the requested one. */
  readonly heldBy: LogConsumer | null;
}

export interface LogService {
  read(request: LogReadRequest, context: RequestContext): Promise<Result<LogPage>>;
  consumers(log: Buffer, context: RequestContext): Promise<Result<readonly LogConsumer[]>>;
  /** Deletes the oldest entries, at most as many as fit in a batch. */
  delete(request: LogDeletionRequest, context: RequestContext): Promise<Result<LogDeletion>>;
}
