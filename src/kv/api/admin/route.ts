/** Defines what an admin route declares, and derives its input, response and handler types from the declaration. */
import type * as z from 'zod';
import type { Caller, Permission, Principal } from '../auth/access.ts';
import type { Writer } from '../auth/audited-write.ts';
import type { Result } from '../result.ts';
import type { binary, Infer } from './schemas.ts';

/**
 * An admin route. The handler receives the fields of `params`, `query` and `body` as one object, so their names must
 * differ. Every route also accepts `?timeout=`.
 */
export interface Route {
  readonly method: 'GET' | 'PUT' | 'POST' | 'DELETE';
  /** Path parameters are written `{name}`. */
  readonly path: string;
  readonly summary: string;
  readonly permission: Permission;
  /**
   * Requests that need `admin` or `backup`, or may change something, are audited, by default without their body. Use `body` if it is small and
   * holds no values or secrets, and `none` for the repeated steps of an operation whose start is audited.
   */
  readonly audit?: 'body' | 'none';
  readonly params?: z.ZodObject;
  /** For GET and uploads only. Fields may be strings, integers, booleans or `keyBytes`. */
  readonly query?: z.ZodObject;
  /** Use `z.strictObject`: a misspelled `dry_run` must not start a plan. If omitted, the body must be empty. */
  readonly body?: z.ZodObject;
  /** The limits on `body`: its size, and its fields and array elements. Default: 64 KiB and `MAX_JSON_VALUES`. */
  readonly bodyLimits?: { readonly bytes: number; readonly values: number };
  /** Replaces `body` with raw bytes, which the client passes and the handler receives as the field `upload`. */
  readonly upload?: { readonly maxBytes: number };
  /** A schema made with `component`, or `binary`. */
  readonly response: z.ZodObject | typeof binary;
  /** Removes what the caller may not see from a response, such as key names. Not applied for `admin`. */
  redact?(response: unknown, principal: Principal): object;
  /** 201 if something is created, 202 if the work continues after the response. Default: 200. */
  readonly status?: 201 | 202;
  /** Returns the `Location` header of a 201 or 202 response. */
  location?(response: unknown): string;
  /** Returns true if no work was started; the status is then 200 instead of 202. */
  isPreview?(response: unknown): boolean;
  /** Error statuses that need an explanation in the OpenAPI document. */
  readonly errors?: Readonly<Record<number, string>>;
  /** The route may wait by design, so it is never logged as slow. */
  readonly longPoll?: true;
}

export type Routes = Readonly<Record<string, Route>>;

type Part<R, Name extends keyof Route> = R extends Record<Name, infer Schema> ? Infer<Schema> : object;
type RawPart<R, Name extends keyof Route> = R extends Record<Name, infer Schema> ? Fields<z.input<Schema>> : object;
type Upload<R> = R extends Record<'upload', object> ? { readonly upload: Buffer } : object;
type Fields<T> = { readonly [K in keyof T]: DeepReadonly<T[K]> };
type DeepReadonly<T> = T extends Uint8Array ? T : Fields<T>;

/** What a client sends. Fields with a default are optional. */
export type RequestOf<R> = RawPart<R, 'params'> & RawPart<R, 'query'> & RawPart<R, 'body'> & Upload<R>;

/** What the handler receives: the validated request, with defaults applied. */
export type InputOf<R> = Part<R, 'params'> & Part<R, 'query'> & Part<R, 'body'> & Upload<R>;

export type ResponseOf<R> = Part<R, 'response'>;

export type AdminCaller = Writer & Pick<Caller, 'check'>;

/**
 * One handler per route. A handler must not modify a response after returning it: its JSON is cached. `principal` has
 * already been authorized, and is absent in calls from within the process. A handler that waits or retries should stop
 * once `isCancelled` returns true, unless that would leave a change half done. A handler that changes keys passes
 * `caller` on in their `RequestContext`, and one that needs access to certain keys checks that with `caller`.
 */
export type Handlers<T extends Routes> = {
  readonly [Name in keyof T]: (
    input: InputOf<T[Name]>,
    timeoutMs: number,
    principal?: Principal,
    isCancelled?: () => boolean,
    caller?: AdminCaller,
  ) => Promise<Result<ResponseOf<T[Name]>>>;
};
