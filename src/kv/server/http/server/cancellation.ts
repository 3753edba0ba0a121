/** Tells the work of a request that nobody needs it any more: its client has gone, or has lost its access. */
import type { Caller, Requirement } from '../../../api/auth/access.ts';
import type { ApiError } from '../../../api/index.ts';

export class Cancellation {
  readonly #caller: Caller;
  readonly #requirements: readonly Requirement[];
  readonly #isClientGone: () => boolean;
  #denial: ApiError | null = null;
  #stopChecking: (() => void) | null = null;
  #ended = false;

  constructor(caller: Caller, requirements: readonly Requirement[], isClientGone: () => boolean) {
    this.#caller = caller;
    this.#requirements = requirements;
    this.#isClientGone = isClientGone;
  }

  /** Access is rechecked periodically only from the first call on, because most requests never call this. */
  readonly isCancelled = (): boolean => {
    if (this.#ended) return false;
    this.#stopChecking ??= this.#startChecking();
    return this.#denial !== null || this.#isClientGone();
  };

  #startChecking(): () => void {
    // Access may have been lost since the request arrived, and the next periodic check could come too late.
    this.#denial = this.#caller.check(this.#requirements)?.error ?? null;
    if (this.#denial !== null) return () => undefined;
    return this.#caller.keepChecking(this.#requirements, (error) => {
      this.#denial = error;
    });
  }

  /** Cancelled work fails with 503. If the cause was lost access, returns the error to send instead. */
  denialFor(status: number): ApiError | null {
    return status === 503 ? this.#denial : null;
  }

  /** Must be called when the request has completed or failed. */
  end(): void {
    this.#ended = true;
    this.#stopChecking?.();
  }
}
