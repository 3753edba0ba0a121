/** Identifies the sender of each request, and checks its rights for as long as it runs. */
import { hash as digest } from 'node:crypto';
import type { Clock, Timer } from '../../raft/index.ts';
import { tokenId } from '../../shardctrl/index.ts';
import { ANONYMOUS, type AuthService, type Caller, type Principal, type RequestOrigin } from '../api/auth/access.ts';
import { isGeneratedToken } from '../api/auth/token.ts';
import { idempotencyScope } from '../api/format/idempotency-codec.ts';
import { withTimeout } from '../cluster/rpc/waiting.ts';
import type { AccessCache } from './access-cache.ts';
import type { AuditLog } from './audit-log.ts';
import { RequestCaller, type Unverified, type Verifier } from './request-caller.ts';

const POLL_MS = 500;
/** How long a request waits for the controller if its token is not in the cache, or the cache is too old. */
const LOOKUP_TIMEOUT_MS = 2_000;
const BEARER = /^Bearer +(\S+)$/i;
/**
 * A client whose token was replaced names its former token too, to keep using that token's leases and idempotency
 * records. The former token gives no rights, so it need not be valid any more. See `#mayTakeOver`.
 */
const ROTATED = /^Rotated +(\S+) +(\S+)$/i;

/** Tokens are random, so a slow or salted hash would add nothing. Lookups by hash reveal nothing through timing. */
export const hashToken = (token: string): string => digest('sha256', token);

export interface AuthSettings {
  /** Finds a token of this node's token files. */
  readonly findLocal: (hash: string) => Principal | undefined;
  /** A digest of the tokens in each token file, by the name of its setting. Absent if there are no files. */
  readonly fingerprints?: () => Readonly<Record<string, string>>;
  /** How long stored tokens are accepted after the controller last confirmed them. */
  readonly cacheMs: number;
}

interface AuthenticatorOptions {
  /** If absent, every caller is `ANONYMOUS`. */
  readonly settings: AuthSettings | undefined;
  /** Why a node without `settings` must reject every caller, or null; see `OpenAccess`. */
  readonly refusal: () => string | null;
  readonly clock: Clock;
  /** Cluster time. */
  readonly nowMs: () => number;
  readonly cache: AccessCache;
  readonly audit: AuditLog;
}

export class Authenticator implements AuthService {
  readonly audit: AuditLog;
  readonly rechecks = new Set<() => void>();
  readonly #options: AuthenticatorOptions;
  #timer: Timer | null = null;
  #hasLookupFailed = false;

  constructor(options: AuthenticatorOptions) {
    this.#options = options;
    this.audit = options.audit;
  }

  get isEnabled(): boolean {
    return this.#options.settings !== undefined;
  }

  /** Null if authentication is off. */
  get cacheAgeMs(): number | null {
    return this.#options.settings === undefined ? null : this.#options.cache.ageMs;
  }

  /** How much longer this node accepts stored tokens without the controller. Undefined if no such tokens are in use. */
  get tokensLeftMs(): number | undefined {
    const { settings, cache } = this.#options;
    return settings === undefined || cache.isEmpty
      ? undefined
      : Math.max(0, Math.floor(settings.cacheMs - cache.ageMs));
  }

  /**
   * True if stored tokens are in use, and this node has to reject them all. A node that has not reached the controller
   * since its start cannot tell whether there are any, until a client presents one.
   */
  get rejectsStoredTokens(): boolean {
    return this.tokensLeftMs === 0 && (Number.isFinite(this.#options.cache.ageMs) || this.#hasLookupFailed);
  }

  start(): void {
    if (this.#options.settings !== undefined) this.#poll();
  }

  close(): void {
    this.#timer?.cancel();
  }

  /** Fetches changes, and ends the streams that they no longer allow. Resolves to false if nothing was fetched. */
  async refresh(): Promise<boolean> {
    const refreshed = this.#options.settings !== undefined && (await this.#options.cache.refresh());
    this.recheck();
    return refreshed;
  }

  /** Ends the streams and waiting requests whose callers have lost their access. */
  recheck(): void {
    for (const recheck of this.rechecks) recheck();
  }

  get refusal(): string | null {
    return this.#options.refusal();
  }

  #poll(): void {
    // Recheck open streams without awaiting the refresh: tokens also expire while the controller is unreachable.
    this.recheck();
    void this.#options.cache.refresh();
    this.#timer = this.#options.clock.after(POLL_MS, () => this.#poll());
  }

  authenticate(authorization: string | undefined, origin: RequestOrigin): Caller | Promise<Caller> {
    const cached = this.identify(authorization, origin);
    if (!cached.mayBeNew) return cached;
    const { clock, cache } = this.#options;
    return withTimeout(clock, cache.refresh(), LOOKUP_TIMEOUT_MS, false).then((refreshed) => {
      this.#hasLookupFailed = !refreshed;
      return cached.afterLookup(refreshed);
    });
  }

  identify(authorization: string | undefined, origin: RequestOrigin): RequestCaller {
    const { settings } = this.#options;
    const [, token, former] = BEARER.exec(authorization ?? '') ?? ROTATED.exec(authorization ?? '') ?? [];
    // Idempotency keys are scoped by token even on a node without authentication: while authentication is enabled node
    // by node, a write and its retry may reach one node of each kind. Such a node ignores credentials that Quorate did
    // not generate, because those may be meant for a proxy and change between retries.
    if (token === undefined || (settings === undefined && !isGeneratedToken(token))) {
      return new RequestCaller(this, origin, () => (settings === undefined ? ANONYMOUS : 'missing_token'), null, '');
    }
    const hash = hashToken(token);
    const owner = former === undefined ? hash : hashToken(former);
    const scope = idempotencyScope(tokenId(owner));
    const mayUseScope = (principal: Principal): boolean => owner === hash || this.#mayTakeOver(principal, owner);
    const caller = (verify: Verifier, id: string | null = null) =>
      new RequestCaller(this, origin, verify, id, scope, mayUseScope);
    if (settings === undefined) return caller(() => ANONYMOUS);
    if (settings.findLocal(hash) !== undefined || !isGeneratedToken(token)) {
      return caller(() => settings.findLocal(hash) ?? 'invalid_token');
    }
    return caller(() => this.#verifyStored(hash, settings), tokenId(hash));
  }

  /**
   * True if the principal has at least the roles of the former token. A token is often revoked because it has leaked, so
   * its secret alone must not give its locks to the holder of any other token. If its roles are unknown or have all been
   * deleted, only an administrator qualifies.
   */
  #mayTakeOver(principal: Principal, formerHash: string): boolean {
    if (principal.allows('admin')) return true;
    const { settings, cache } = this.#options;
    const roles = settings?.findLocal(formerHash)?.roles ?? cache.lastRolesOf(formerHash) ?? [];
    return roles.length > 0 && roles.every((role) => principal.roles.includes(role));
  }

  #verifyStored(hash: string, { cacheMs }: AuthSettings): Principal | Unverified {
    const { cache, nowMs } = this.#options;
    if (cache.ageMs > cacheMs) return 'unverifiable';
    const principal = cache.find(hash);
    if (principal === undefined) return 'invalid_token';
    return principal.expiresMs !== null && nowMs() >= principal.expiresMs ? 'expired_token' : principal;
  }
}
