/**
 * Holds the client's access token, and replaces it when the nodes reject it.
 *
 * A lease or an idempotency record belongs to the token that created it, its *owner*. After a rotation, a request for
 * one of them therefore carries both tokens: the current one gives the rights, and the former one proves ownership.
 */
import { leaseTtlMs } from '../../api/data/leases.ts';
import { checkedWord } from '../arguments.ts';
import type { ClientClock } from '../system-ports.ts';
import type { QuorateClientOptions } from '../types.ts';
import type { Call } from './call.ts';

/**
 * How long a rejected token is tried again if there is no other one. During a rotation, each node and each client
 * gets its new file at a slightly different time, and a file can be missing or empty while it is being replaced.
 */
const GRACE_MS = { unchanged: 5_000, unreadable: 9_000 } as const;
/** How long an owner is remembered: the life of an idempotency record. A lease gets this on top of its TTL. */
const OWNER_MS = 600_000;
const MAX_OWNERS = 100_000;

/**
 * What to do about a rejected token.
 *   - `replaced`: there is another token to try.
 *   - `wait`: there is none, but one may be about to arrive.
 *   - `final`: report the rejection.
 */
interface Recovery {
  readonly kind: 'replaced' | 'wait' | 'final';
  /** Why no token could be read. */
  readonly failure?: string | undefined;
}

export class Credentials {
  readonly #read: (() => string) | null;
  readonly #clock: Pick<ClientClock, 'monotonicMs'>;
  /** By `lease ID` or `key IDEMPOTENCY_KEY`. */
  readonly #owners = new Map<string, { readonly token: string; readonly untilMs: number }>();
  #token: string | undefined;
  #wasAccepted = false;
  /** Since when the nodes have rejected the current token, on the monotonic clock. */
  #rejectedMs: number | null = null;

  /** @throws if the first token cannot be read, or is malformed */
  constructor(source: QuorateClientOptions['token'], clock: Pick<ClientClock, 'monotonicMs'>) {
    this.#read = typeof source === 'function' ? source : null;
    this.#clock = clock;
    if (source !== undefined) this.#token = checkedWord('token', typeof source === 'function' ? source() : source);
  }

  get token(): string | undefined {
    return this.#token;
  }

  get isReplaceable(): boolean {
    return this.#read !== null;
  }

  /**
   * Returns the header `Authorization`. The two tokens share it, so that a node of an older release rejects the request.
   * Such a node would ignore a separate header, and then apply a retried write again.
   */
  authorization(owner = this.#token): string | undefined {
    if (this.#token === undefined) return undefined;
    return owner === this.#token ? `Bearer ${owner}` : `Rotated ${this.#token} ${owner}`;
  }

  recordAcceptance(): void {
    this.#wasAccepted = true;
    this.#rejectedMs = null;
  }

  /** Looks for another token, after a request that was sent with `rejected` has got 401. */
  recover(rejected: string | undefined): Recovery {
    if (this.#read === null) return { kind: 'final' };
    let failure: string | undefined;
    try {
      if (rejected === this.#token) this.#token = checkedWord('token', this.#read());
    } catch (error) {
      failure = error instanceof Error ? error.message : String(error);
    }
    if (rejected !== this.#token) {
      this.#rejectedMs = null;
      return { kind: 'replaced' };
    }
    const nowMs = this.#clock.monotonicMs();
    this.#rejectedMs ??= nowMs;
    const graceMs = failure === undefined ? GRACE_MS.unchanged : GRACE_MS.unreadable;
    // A client that has started with a wrong token fails at once.
    return { kind: this.#wasAccepted && nowMs - this.#rejectedMs < graceMs ? 'wait' : 'final', failure };
  }

  /** Returns the owner of the call's lease or idempotency key, or undefined if none is known. */
  ownerOf({ lease, headers }: Call): string | undefined {
    if (this.#owners.size === 0) return undefined;
    const owner = this.#owners.get(`key ${headers?.['Idempotency-Key'] ?? ''}`) ?? this.#owners.get(`lease ${lease}`);
    return owner !== undefined && owner.untilMs > this.#clock.monotonicMs() ? owner.token : undefined;
  }

  /** Call it whenever the lease has been granted or used. */
  rememberLease(id: string, owner: string | undefined): void {
    this.#remember(`lease ${id}`, owner, leaseTtlMs(id) + OWNER_MS);
  }

  forgetLease(id: string): void {
    this.#owners.delete(`lease ${id}`);
  }

  /** Call it if the outcome of a write is unknown, because the application may repeat the write with the same key. */
  rememberWrite({ headers }: Call, owner: string | undefined): void {
    const key = headers?.['Idempotency-Key'];
    if (key !== undefined) this.#remember(`key ${key}`, owner, OWNER_MS);
  }

  #remember(name: string, token: string | undefined, forMs: number): void {
    if (this.#read === null || token === undefined) return;
    this.#owners.set(name, { token, untilMs: this.#clock.monotonicMs() + forMs });
    if (this.#owners.size <= MAX_OWNERS) return;
    // Drop a tenth at a time, so that this runs rarely. Sorting by expiry keeps a long lease that is seldom renewed.
    const byExpiry = [...this.#owners].sort(([, a], [, b]) => a.untilMs - b.untilMs);
    for (const [each] of byExpiry.slice(0, MAX_OWNERS / 10)) this.#owners.delete(each);
  }
}
