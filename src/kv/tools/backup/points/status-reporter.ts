/** Tells the cluster which restore point is the newest that can be restored, for its status and metrics. */
import type { QuorateClient } from '../../../client/index.ts';
import type { StoredPoint } from './point-file.ts';

/** Points continue while the controller has no majority, so its requests must not hold them up for long. */
export const CONTROLLER_TIMEOUT_MS = 2_000;

export class StatusReporter {
  readonly #client: QuorateClient;
  readonly #signal: AbortSignal;
  readonly #onError: (error: unknown) => void;
  /** What has yet to be sent. */
  #point: StoredPoint | null = null;
  #corruption: { readonly restorable: string | null } | null = null;
  #sending = Promise.resolve();

  constructor(client: QuorateClient, signal: AbortSignal, onError: (error: unknown) => void) {
    this.#client = client;
    this.#signal = signal;
    this.#onError = onError;
  }

  /** Withdraws the points after the time `restorable`, or all of them. */
  withdraw(restorable: string | null): Promise<void> {
    this.#corruption = { restorable };
    return this.report(null);
  }

  /** Reports a point, if given, after any withdrawal that has failed. Never rejects. */
  report(point: StoredPoint | null): Promise<void> {
    this.#point = point;
    // One request at a time: the report of a corrupt point must not arrive after its withdrawal.
    this.#sending = this.#sending.then(() => this.#send()).catch(this.#onError);
    return this.#sending;
  }

  async #send(): Promise<void> {
    const options = { signal: this.#signal, timeoutMs: CONTROLLER_TIMEOUT_MS };
    const corruption = this.#corruption;
    if (corruption !== null) await this.#client.admin.request('PUT /v1/admin/backup-corruption', corruption, options);
    if (this.#corruption === corruption) this.#corruption = null;
    if (this.#point === null) return;
    const { created, keys, bytes, interval_ms } = this.#point;
    await this.#client.admin.request('PUT /v1/admin/last-backup', { created, keys, bytes, interval_ms }, options);
  }
}
