/** What routes require of their callers, and the access control that a node offers to its HTTP layer. */
import type { KeyRange, KvRequest } from '../data/keys.ts';
import { logOf } from '../data/log-keys.ts';
import { OP_TRAITS } from '../data/op-traits.ts';
import { type ApiError, type Failure, fail } from '../result.ts';
import type { Writer } from './audited-write.ts';

/**
 * `authenticated` is any valid token, `keys` one that may read some key, and `writes` one that may write some key.
 * `grants` is a token with any grant, which may be only `append`.
 * `monitor` routes change nothing and reveal no keys. `backup` routes export all data, but change no key.
 * The `admin` role has every permission.
 */
export type Permission = 'authenticated' | 'keys' | 'monitor' | 'backup' | 'admin';

export const ACCESS_KINDS = ['read', 'readwrite', 'append'] as const;

/** `append` allows appending to logs and reading them as logs. It gives no access to ordinary keys. */
export type Access = (typeof ACCESS_KINDS)[number];

export interface Grant {
  readonly prefix: string;
  readonly prefix_encoding?: 'utf8' | 'base64';
  readonly access: Access;
}

/** The limits of a role. They are counted separately for each of its tokens, and on each node. */
export interface Limits {
  /** Requests on keys. Every operation of a batch counts. */
  readonly requests_per_second?: number;
  /** The memory that the token's requests and unread responses may hold. */
  readonly inflight_bytes?: number;
  readonly watches?: number;
}

/** What a request does with keys. */
export type KeyUse = Access | 'readLog';

const USES: Readonly<Record<Access, readonly KeyUse[]>> = {
  read: ['read', 'readLog'],
  readwrite: ['read', 'readwrite', 'append', 'readLog'],
  append: ['append', 'readLog'],
};

/** True if a grant with this access allows the use. A grant need not allow reading, so never assume that it does. */
export const permits = (access: Access, use: KeyUse): boolean => USES[access].includes(use);

/** A permission, or a use of a key or of all of a range. */
export type Requirement =
  Permission | 'writes' | 'grants' | { readonly access: KeyUse; readonly keys: Buffer | KeyRange };

export const toRead = (keys: Buffer | KeyRange): Requirement => ({ access: 'read', keys });
export const toWrite = (keys: Buffer | KeyRange): Requirement => ({ access: 'readwrite', keys });
/** Grants are prefixes, so a grant that covers the counter `LOG` also covers everything under `LOG/`. */
export const toReadLog = (log: Buffer): Requirement => ({ access: 'readLog', keys: log });

const CONSUMERS = '/.consumers';

/**
 * An append increments the key that it names, and creates a key below it. If that name lies inside another log, this
 * would change an entry or a consumer, or create a consumer that blocks trimming, so it takes full write access.
 */
export const toAppend = (log: Buffer): Requirement =>
  logOf(log) !== null || log.includes(CONSUMERS) ? toWrite(log) : { access: 'append', keys: log };

export const toRun = ({ kind, key }: KvRequest): Requirement =>
  OP_TRAITS[kind].access === 'append' ? toAppend(key) : { access: OP_TRAITS[kind].access, keys: key };

/** The holder of a token, with the rights that it had when it was looked up. */
export interface Principal {
  /** Null unless the controller stores the token. */
  readonly id: string | null;
  readonly name: string;
  readonly roles: readonly string[];
  /** In cluster time. */
  readonly expiresMs: number | null;
  readonly grants: readonly Grant[];
  /** The lowest of its roles' limits. */
  readonly limits: Limits;
  allows(requirement: Requirement): boolean;
}

/** The principal of all requests if authentication is off. */
export const ANONYMOUS: Principal = {
  id: null,
  name: 'anonymous',
  roles: ['admin'],
  expiresMs: null,
  grants: [{ prefix: '', access: 'readwrite' }],
  limits: {},
  allows: () => true,
};

/** The denial of a request with `Authorization: Rotated`. */
export const TAKEOVER_DENIED = fail(
  'permission_denied',
  'the current token lacks a role of the former token, or the cluster does not know the roles of the former token',
);

/** Describes a request for the audit log. */
export interface RequestOrigin {
  readonly address: string | undefined;
  readonly method: string;
  readonly target: string;
}

export const isAdminTarget = (target: string): boolean => /^\/v1\/admin(?:[/?]|$)/.test(target);

export interface AuditedResult {
  readonly status: number;
  readonly input: object | undefined;
  /** The path of what the request created. */
  readonly location: string | undefined;
}

/** The sender of one request. */
export interface Caller extends Writer {
  /** The token's holder and rights when the request arrived. Null without a valid token. */
  readonly principal: Principal | null;
  /** Precedes the caller's idempotency keys, to keep them apart from those of other tokens. Empty without a token. */
  readonly idempotencyScope: string;
  /** Returns null if the token meets the requirements at this moment. Otherwise records the denial and returns it. */
  check(requirements: readonly Requirement[]): Failure | null;
  /** Calls `onDenied` once when `check` starts to fail. Returns a function that stops checking. */
  keepChecking(requirements: readonly Requirement[], onDenied: (error: ApiError) => void): () => void;
  /** Writes the request to the audit log. */
  audit(result: AuditedResult): void;
  /** Writes a rejected admin request to the audit log, unless `check` or `audit` has done so. */
  auditRejection(status: number, code: ApiError['code']): void;
}

export interface AuthService {
  /** Returns a promise, which never rejects, only if the controller must be consulted. */
  authenticate(authorization: string | undefined, origin: RequestOrigin): Caller | Promise<Caller>;
  /** Like `authenticate`, but never consults the controller, so it may not know a new token. For the audit log. */
  identify(authorization: string | undefined, origin: RequestOrigin): Caller;
}
