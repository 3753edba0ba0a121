/** The sender of one request. Each check verifies the token again, because an upload or a watch can outlast it. */
import {
  type AuditedResult,
  type Caller,
  type Principal,
  type RequestOrigin,
  type Requirement,
  TAKEOVER_DENIED,
} from '../api/auth/access.ts';
import type { AuditedWrite } from '../api/auth/audited-write.ts';
import { type ApiError, type Failure, fail } from '../api/result.ts';
import type { AuditLog, DenialReason } from './audit-log.ts';
import { describeUnmet } from './principal.ts';

const UNVERIFIED = {
  missing_token: fail('unauthenticated', 'a token is required; send it as "Authorization: Bearer <token>"'),
  invalid_token: fail('unauthenticated', 'the token is unknown, expired or revoked'),
  expired_token: fail('unauthenticated', 'the token has expired'),
  // Retryable: the token may be valid, and another node may be able to tell.
  unverifiable: fail('unavailable', 'this node cannot verify the token, because it cannot reach the controller'),
};

export type Unverified = keyof typeof UNVERIFIED;
export type Verifier = () => Principal | Unverified;

interface Shared {
  readonly audit: AuditLog;
  /** One permission check per open stream. All are run periodically, and when roles or tokens change. */
  readonly rechecks: Set<() => void>;
  /** Why the node rejects every caller, or null. */
  readonly refusal: string | null;
}

export class RequestCaller implements Caller {
  readonly principal: Principal | null;
  readonly idempotencyScope: string;
  readonly #shared: Shared;
  readonly #origin: RequestOrigin;
  readonly #verify: Verifier;
  readonly #id: string | null;
  readonly #mayUseScope: (principal: Principal) => boolean;
  /** What `#verify` returned when the request arrived. */
  readonly #initial: Principal | Unverified;
  #isAudited = false;

  /**
   * @param id identifies the token in the audit log, even if it is invalid
   * @param mayUseScope false if `idempotencyScope` is that of a former token which the principal may not take over
   */
  constructor(
    shared: Shared,
    origin: RequestOrigin,
    verify: Verifier,
    id: string | null,
    idempotencyScope: string,
    mayUseScope = (_: Principal) => true,
  ) {
    const principal = verify();
    this.principal = typeof principal === 'string' ? null : principal;
    this.idempotencyScope = idempotencyScope;
    this.#shared = shared;
    this.#origin = origin;
    this.#verify = verify;
    this.#id = id;
    this.#mayUseScope = mayUseScope;
    this.#initial = principal;
  }

  /** True for a well-formed token that the cache cannot confirm. It, or its former token, may have been created a moment ago. */
  get mayBeNew(): boolean {
    if (this.#id === null) return false;
    return this.principal === null ? this.#initial !== 'expired_token' : !this.#mayUseScope(this.principal);
  }

  /** Verifies the token again, after an attempt to refresh the cache. */
  afterLookup(refreshed: boolean): RequestCaller {
    const verify: Verifier = refreshed ? this.#verify : () => 'unverifiable';
    return new RequestCaller(this.#shared, this.#origin, verify, this.#id, this.idempotencyScope, this.#mayUseScope);
  }

  check(requirements: readonly Requirement[]): Failure | null {
    const { refusal } = this.#shared;
    if (refusal !== null) return this.#deny('unverifiable', fail('unavailable', refusal));
    const principal = this.principal === null ? this.#initial : this.#verify();
    if (typeof principal === 'string') return this.#deny(principal, UNVERIFIED[principal]);
    if (!this.#mayUseScope(principal)) return this.#deny('permission', TAKEOVER_DENIED);
    const unmet = requirements.find((required) => !principal.allows(required));
    return unmet === undefined ? null : this.#deny('permission', fail('permission_denied', describeUnmet(unmet)));
  }

  keepChecking(requirements: readonly Requirement[], onDenied: (error: ApiError) => void): () => void {
    const { rechecks } = this.#shared;
    const recheck = (): void => {
      const denial = this.check(requirements);
      if (denial === null) return;
      rechecks.delete(recheck);
      onDenied(denial.error);
    };
    rechecks.add(recheck);
    return () => rechecks.delete(recheck);
  }

  audit(result: AuditedResult): void {
    this.#isAudited = true;
    this.#shared.audit.request(this.#subject, this.#origin, result);
  }

  auditRejection(status: number, code: ApiError['code']): void {
    if (!this.#isAudited) this.#shared.audit.rejection(this.#subject, this.#origin, status, code);
  }

  get address(): string | undefined {
    return this.#origin.address;
  }

  auditWrite(write: AuditedWrite, hasAddress = true): void {
    this.#shared.audit.change(
      this.#subject,
      hasAddress ? this.#origin : { ...this.#origin, address: undefined },
      write,
    );
  }

  get #subject() {
    return this.principal ?? { id: this.#id, name: null };
  }

  #deny(reason: DenialReason, failure: Failure): Failure {
    this.#isAudited = true;
    this.#shared.audit.denial(this.#subject, this.#origin, reason, failure.error);
    return failure;
  }
}
