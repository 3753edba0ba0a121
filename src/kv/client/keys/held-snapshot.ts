/** Keeps a snapshot from expiring while the application works with it, and releases it afterwards. */
import { Mutex } from '../../../mutex.ts';
import { SNAPSHOT_LIMITS } from '../../api/data/snapshots.ts';
import { childController, ignore, sleep } from '../abort.ts';
import type { Call } from '../calls/call.ts';
import type { ClientContext } from '../context.ts';
import { hasCode } from '../errors.ts';

const RENEWAL_MS = SNAPSHOT_LIMITS.idleMs / 4;
/** A snapshot that is not released expires soon, so a release is not worth a long wait. */
const RELEASE_MS = 1_000;

/** Gets in a snapshot are not sent as batches, so each one in flight needs a connection. */
const CONCURRENT_GETS = 16;

export class HeldSnapshot {
  readonly id: string;
  readonly #context: ClientContext;
  readonly #base: string;
  readonly #held: AbortController;
  readonly #lanes = Array.from({ length: CONCURRENT_GETS }, () => new Mutex());
  #calls = 0;

  /** @param base the node that has opened it, which serves it fastest */
  constructor(context: ClientContext, id: string, base: string) {
    this.id = id;
    this.#context = context;
    this.#base = base;
    this.#held = childController(context.closed);
    this.#keep().catch(ignore);
  }

  /** Makes a read use the snapshot. */
  apply(call: Call): Call {
    const query = [...(call.query ?? []), `snapshot=${this.id}`];
    return { ...call, query, prefer: this.#base, bound: true, toOp: undefined };
  }

  /** Starts a call once few enough are in flight. */
  inTurn<T>(call: () => Promise<T>): Promise<T> {
    return this.#lanes[this.#calls++ % CONCURRENT_GETS]!.run(call);
  }

  /** Never rejects, and does nothing the second time. */
  async release(): Promise<void> {
    if (this.#held.signal.aborted) return;
    this.#held.abort(null);
    await this.#send('DELETE', '', { timeoutMs: RELEASE_MS }).catch(ignore);
  }

  /** Ends quietly if the snapshot is lost, because the next read reports that. */
  async #keep(): Promise<void> {
    const { signal } = this.#held;
    for (;;) {
      await sleep(this.#context.clock, RENEWAL_MS, signal);
      await this.#send('POST', '/renew', { signal }).catch((error: unknown) => {
        if (hasCode(error, 'snapshot_expired')) throw error;
      });
    }
  }

  #send(method: Call['method'], action: string, options: { timeoutMs?: number; signal?: AbortSignal }): Promise<void> {
    const call = { method, path: `/v1/snapshots/${this.id}${action}`, prefer: this.#base, bound: true };
    return this.#context.caller.call({ ...call, safety: 'read' }, options, ignore);
  }
}
