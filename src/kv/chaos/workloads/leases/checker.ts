/**
 * Checks that the keys of a lease vanish together, in the end and never early, that keys which have left a lease survive
 * it, and that an ended lease cannot be renewed.
 */
import type { LeaseGrant } from '../../../client/index.ts';
import {
  type Call,
  type CheckEnvironment,
  type Checker,
  checkErrorCode,
  ENDED_WITHIN_MS,
  evidenceOf,
} from '../calls.ts';

/** A request about one lease. The result of a list is a `Page`. The others are false if the lease was not found. */
export interface Request {
  readonly kind: 'attach' | 'detach' | 'renew' | 'revoke' | 'list';
  readonly lease: string;
  /** The keys to attach or detach. */
  readonly keys?: readonly string[] | undefined;
  /** How far the client had got with revoking the lease when it sent this request. */
  readonly revocation?: 'sent' | 'confirmed' | undefined;
}

/** `leftovers` lists the keys that should have vanished, `waitedMs` after the last use of any lease. */
export type Input = Request | { readonly kind: 'grant' } | { readonly kind: 'leftovers'; readonly waitedMs: number };

export interface Page {
  readonly keys: readonly string[];
  readonly isComplete: boolean;
}

/** Returns those of the `expected` keys that the page should have had. */
export const missingFrom = ({ keys, isComplete }: Page, expected: Iterable<string>): string[] =>
  [...expected].filter((key) => !keys.includes(key) && (isComplete || key < (keys.at(-1) ?? '')));

/** The requests about one lease do not overlap, apart from lists during the revocation. */
class LeaseHistory {
  readonly #env: CheckEnvironment;
  readonly #lease: LeaseGrant;
  /** Each key with its last write. If that has an unknown outcome, the key is in neither map. */
  readonly #attached = new Map<string, Call>();
  readonly #detached = new Map<string, Call>();
  /** The last successful grant or renewal. The TTL counts from when it was sent. */
  renewal: Call;
  /** How the end of the lease first showed. */
  #ending: { readonly how: string; readonly call: Call } | undefined;
  #revocation: Call | undefined;
  /** The first list that lacked attached keys. */
  #vanishing: Call | undefined;

  constructor(env: CheckEnvironment, lease: LeaseGrant, grant: Call) {
    this.#env = env;
    this.#lease = lease;
    this.renewal = grant;
  }

  observe(call: Call, request: Request): void {
    const { kind, keys = [] } = request;
    if (kind === 'detach') for (const key of keys) this.#attached.delete(key);
    if (call.result === undefined) return;
    if (kind === 'list') {
      this.#observePage(call, request, call.result as Page);
    } else if (kind === 'revoke') {
      this.#revocation = call;
      this.#ending ??= { how: 'its revocation', call };
    } else if (kind === 'detach') {
      if (call.result) for (const key of keys) this.#detached.set(key, call);
    } else if (call.result) {
      if (this.#ending) this.#fail(`came back: ${kind} succeeded after ${this.#ending.how}`, this.#ending.call, call);
      for (const key of keys) this.#attached.set(key, call);
      if (kind === 'renew') this.renewal = call;
    } else {
      this.#ended(call, request, `${kind} got 404`);
    }
  }

  #observePage(call: Call, request: Request, page: Page): void {
    const present = page.keys.filter((key) => this.#attached.has(key));
    const missing = missingFrom(page, this.#attached.keys());
    for (const key of missingFrom(page, this.#detached.keys()))
      this.#fail(`deleted ${key}, which had left it`, this.#detached.get(key), call);
    if (present.length > 0 && missing.length > 0) {
      const writes = [...present, ...missing].map((key) => this.#attached.get(key));
      this.#fail(`vanished in part: a page has ${present} without ${missing}`, ...writes, call);
    }
    if (present.length > 0 && this.#vanishing) this.#fail(`came back: ${present} reappeared`, this.#vanishing, call);
    if (present.length > 0 && request.revocation === 'confirmed')
      this.#fail('has keys after its revocation', this.#revocation, call);
    if (missing.length === 0) return;
    this.#ended(call, request, 'its keys vanished');
    this.#vanishing ??= call;
  }

  #ended(call: Call, { revocation }: Request, how: string): void {
    this.#ending ??= { how, call };
    const earlyMs = this.renewal.callMs + this.#lease.ttlMs - call.returnMs;
    if (revocation === undefined && earlyMs > this.#env.earlyMs())
      this.#fail(`ended ${earlyMs.toFixed(0)} ms early: ${how}`, this.renewal, call);
  }

  #fail(violation: string, ...evidence: (Call | undefined)[]): void {
    this.#env.fail(`lease ${this.#lease.id} ${violation}`, evidenceOf(evidence));
  }
}

export function leasesChecker(env: CheckEnvironment): Checker {
  const leases = new Map<string, LeaseHistory>();
  const leaseOf = (key: string) => leases.get(key.slice(env.prefix.length, key.lastIndexOf('/')));
  return {
    observe(call: Call<unknown, Input>) {
      checkErrorCode(env, call);
      const { input, result } = call;
      if (input === undefined) return;
      if (input.kind === 'grant') {
        const lease = result as LeaseGrant | undefined;
        if (lease) leases.set(lease.id, new LeaseHistory(env, lease, call));
      } else if (input.kind === 'leftovers') {
        const left = (result ?? []) as string[];
        if (left.length > 0 && input.waitedMs > ENDED_WITHIN_MS)
          env.fail(`keys have outlived their lease: ${left}`, evidenceOf([leaseOf(left[0]!)?.renewal, call]));
      } else {
        leases.get(input.lease)!.observe(call, input);
      }
    },
    finish() {},
  };
}
