/** How a request accounts for the memory that it holds. See docs/design/overload.md. */
import type { ApiError } from '../result.ts';

/**
 * Reservations up to this size are not counted. A connection runs one request at a time, so the connection limit bounds
 * their sum.
 */
export const UNCOUNTED_BYTES = 16_384;

/** A value that was read exists as a buffer, as a string, and perhaps decoded or in another thread. */
export const READ_COPIES = 3;

export type Size = number | (() => number);

/** Memory that a request holds for one purpose. It is released when the request ends, after which calls do nothing. */
export interface Reservation {
  /** Records memory that is already in use, whether or not it fits. */
  set(bytes: number): void;
  /** Returns false, and changes nothing, if the size does not fit. */
  trySet(bytes: number): boolean;
  /**
   * Waits in line until the size fits. Resolves to false if the request has ended, or should fail with `rejection`.
   * @param bytes may be a function, if the size can change during the wait
   * @param maxWaitMs a finite wait ends sooner if the line moves too slowly
   */
  reserve(bytes: Size, maxWaitMs: number): Promise<boolean>;
  /** The error that names the limit at which `trySet` or `reserve` has last failed. */
  readonly rejection: ApiError;
  /** What the client's recent requests in this category have turned out to need, or undefined if there were none. */
  readonly recentBytes: number | undefined;
  /** Updates `recentBytes`, which rises at once and halves with each smaller request. */
  record(bytes: number): void;
}

/** One request's access to its client's share of the node. */
export interface Allowance {
  /** Identifies the client: a token, or an address if the node does not authenticate. */
  readonly client: string;
  /** How many watches the client's roles allow on this node. */
  readonly maxWatches: number;
  /** How many of those it has on the node's other workers. */
  readonly siblingWatches?: number;
  /** Counts how often the client's share was exhausted. Compare two readings to detect a shortage in between. */
  readonly shortages: number;
  /**
   * Creates an empty reservation.
   * @param category usually a route or shard. Each category has its own queue, and cannot take the whole share.
   */
  reservation(category: string): Reservation;
  /** Counts further operations of the request against the rate limit. */
  countOperations(count: number): void;
  /** Like `reservation`, but from the node's limit on the work in flight, as measured by `workOf`. */
  work(category: string): Reservation;
}

const overloaded = (cause: string): ApiError => ({ code: 'overloaded', detail: `${cause}; retry later` });

/** The reasons for which a reservation can fail. */
export const OVERLOADS = {
  memory: overloaded(
    "this client's requests and unread responses exhaust its share of the node (limits.inflight_bytes)",
  ),
  role: overloaded("this token's requests and unread responses exceed its role's inflight_bytes on this node"),
  work: overloaded('the request waited too long for earlier large or multi-key writes to commit'),
  turn: overloaded('the request waited too long for its turn on this busy node'),
} as const;

const FREE_RESERVATION: Reservation = {
  set() {},
  trySet: () => true,
  reserve: async () => true,
  rejection: OVERLOADS.memory,
  recentBytes: undefined,
  record() {},
};

/** For calls from within the process. */
export const UNLIMITED: Allowance = {
  client: '',
  maxWatches: Number.POSITIVE_INFINITY,
  shortages: 0,
  reservation: () => FREE_RESERVATION,
  work: () => FREE_RESERVATION,
  countOperations() {},
};

/** Weighs what the replicas must do for a request. A full batch takes about as long as a value of 1.3 MiB. */
export const workOf = (operations: number, bytes: number): number => 4_096 * operations + 3 * bytes;
