/** Tells the work of a request that nobody needs it any more: its client has gone, or has lost its access. */
import type { Caller, Requirement } from '../../../api/access.js';
import type { ApiError } from '../../../api/index.js';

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

  /** Most requests complete without ever calling this, so the checks begin only with the first call. */
  readonly isCancelled = (): boolean => {
    if (this.#ended) return false;
    this.#stopChecking ??= this.#caller.keepChecking(this.#requirements, (error) => {
      this.#denial = error;
    });
    return this.#denial !== null || this.#isClientGone();
  };

  /** Cancelled work fails as it would at its timeout, with 503. Returns the error to send instead, if there is one. */
  denialFor(status: number): ApiError | null {
    return status === 503 ? this.#denial : null;
  }

  /** Must be called when the request has completed or failed. */
  end(): void {
    this.#ended = true;
    this.#stopChecking?.();
  }
}
