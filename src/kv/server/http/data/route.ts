/** Defines what a data route declares. The routes are listed in routes.ts. */
import type * as z from 'zod';
import type { Caller, Requirement } from '../../../api/auth/access.ts';
import type { ApiError, ErrorCode, KvService, RequestContext } from '../../../api/index.ts';
import type { Parsed, Query } from '../server/query.ts';
import type { RequestHeaders } from '../server/request-headers.ts';
import type { HttpResponse } from '../server/response.ts';

export const KEY_PREFIX = '/v1/kv/';
export const KEY_PATH = `${KEY_PREFIX}{key}`;
export const LOCK_PREFIX = '/v1/locks/';
export const LOCK_PATH = `${LOCK_PREFIX}{name}`;
export const LOG_PREFIX = '/v1/logs/';
export const LOG_PATH = `${LOG_PREFIX}{log}`;
export const LEASE_PREFIX = '/v1/leases/';
export const LEASE_PATH = `${LEASE_PREFIX}{id}`;
export const SNAPSHOT_PREFIX = '/v1/snapshots/';
export const SNAPSHOT_PATH = `${SNAPSHOT_PREFIX}{id}`;

/** A request without its body. */
export interface RequestHead {
  /** The path and query exactly as received. */
  readonly target: string;
  /** Holds only parameters that the route declares. */
  readonly query: Query;
  readonly headers: RequestHeaders;
  readonly context: RequestContext;
  /** The maximum size of a value on this node. */
  readonly valueBytes: number;
  /** See `Caller`. */
  readonly idempotencyScope: string;
  /** The part of the timeout that waits for room must leave, so that a write which starts also has time to end. */
  readonly minTimeoutMs: number;
}

export interface RouteCall extends Pick<RequestHead, 'minTimeoutMs'> {
  readonly caller: Caller;
  readonly context: RequestContext;
  /** The request body if the route declares `body: 'value'`. The route may keep it. */
  readonly value: Buffer;
  /** The maximum size of a value on this node. */
  readonly valueBytes: number;
  /** Must be called exactly once, unless `run` throws or rejects. A callback avoids a promise on the hot path. */
  readonly respond: (response: HttpResponse) => void;
}

export interface DataRoute<Input = unknown, Body = unknown> {
  /** The OpenAPI operation id, and the `operation` label of request metrics. */
  readonly name: string;
  readonly method: 'GET' | 'HEAD' | 'PUT' | 'POST' | 'DELETE';
  /**
   * Makes this a *variant*, which takes the requests with this `op` parameter from the route of the same method and path.
   * OpenAPI has one operation for both, so that route declares the headers, responses and errors of the variant too.
   */
  readonly op?: string;
  readonly path: string;
  readonly summary: string;
  /** The accepted parameters besides `timeout`. The schemas serve only OpenAPI: for speed, `parse` works by hand. */
  readonly query: Readonly<Record<string, z.ZodType>>;
  /** The request headers, for OpenAPI. */
  readonly headers?: Readonly<Record<string, z.ZodType>>;
  /** A raw value, or JSON that is validated against a schema. If omitted, a body is ignored. */
  readonly body?: 'value' | z.ZodType<Body>;
  /** The limit on the fields and array elements of a JSON body. Default: `MAX_JSON_VALUES`. */
  readonly jsonValuesMax?: number;
  /** Returns what to append to the error for an invalid JSON body, if one mistake is likely. */
  bodyAdvice?(head: RequestHead): string;
  /** The OpenAPI responses other than errors, by status. */
  responses(): Record<number, object>;
  /** The error codes besides those that every route can return. */
  readonly errors: readonly ErrorCode[];
  /** The request can wait for longer than its timeout. It is cancelled when the node stops. */
  readonly isLongPoll?: boolean;
  /** Validates the request. Runs after a JSON body has been read, but before a raw value is. */
  parse(head: RequestHead, body: Body): Parsed<Input>;
  /** Returns the access that the request needs. It is checked before `run`, and for as long as a response streams. */
  permission(input: NoInfer<Input>): readonly Requirement[];
  /** Returns the last chunk of a stream whose caller has lost the access that `permission` requires. */
  streamError?(error: ApiError): string;
  /** Returns the key to whose shard the request is charged, so that an unavailable shard holds up no others. */
  keyOf?(input: Input): Buffer | undefined;
  /** Returns how many operations the request may run. Routes that write a body or many keys must declare it. */
  operations?(input: Input): number;
  /** Executes the request. An exception or rejection results in status 500. */
  run(kv: KvService, input: Input, call: RouteCall): void | Promise<void>;
}

/** Infers the types that connect a route's `body`, `parse` and `run`. */
export const defineRoute = <Input, Body = undefined>(route: DataRoute<Input, Body>): DataRoute => route;
