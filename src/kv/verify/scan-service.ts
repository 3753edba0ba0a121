/**
 * The views that this node takes for verifications, one at a time, whoever asks. A verification that does not ask any more has
 * ended, or its node has: its view is let go.
 */

import type { Clock, ReplicaHost, Timer } from '../../raft/index.js';
import type { Rpc } from '../rpc/rpc.js';
import { ScanJob } from './scan-job.js';
import { type PrepareRequest, type ScanRequest, type ScanResponse, scanMethod } from './scan-schemas.js';

/** So long nobody may ask for a view before it is let go. */
const IDLE_TIMEOUT_MS = 30_000;
const SWEEP_INTERVAL_MS = 1_000;

export interface ScanServiceOptions {
  readonly clock: Clock;
  readonly host: Pick<ReplicaHost, 'get' | 'damaged'>;
  readonly rpc: Rpc;
  /** Resolves when this node has nothing to do that must not wait. */
  readonly yieldToCutovers: () => Promise<void>;
}

const UNKNOWN: ScanResponse = { kind: 'unknown' };

export class ScanService {
  readonly #options: ScanServiceOptions;
  #job: ScanJob | null = null;
  #lastRequestMs = 0;
  #sweeper: Timer | null = null;

  constructor(options: ScanServiceOptions) {
    this.#options = options;
    options.rpc.serve(scanMethod, (call) => this.answer(call));
  }

  answer(call: ScanRequest): ScanResponse {
    if (call.op === 'prepare') return this.#prepare(call);
    const job = this.#job;
    if (job === null || job.token !== call.token) return UNKNOWN;
    this.#lastRequestMs = this.#options.clock.monotonicMs();
    switch (call.op) {
      case 'look':
        return job.status(call.index);
      case 'keep':
        return { kind: 'ready' };
      case 'slots':
        return job.slots(call.block);
      case 'list':
        return job.list(call.slots);
      case 'release':
        this.#release();
        return UNKNOWN;
    }
  }

  #prepare(request: PrepareRequest): ScanResponse {
    const job = this.#job;
    if (job !== null && job.token !== request.token) return { kind: 'busy', by: job.token };
    const { clock, host, yieldToCutovers } = this.#options;
    this.#lastRequestMs = clock.monotonicMs();
    this.#job = job ?? new ScanJob({ clock, host, yieldToCutovers, request });
    this.#sweeper ??= clock.after(SWEEP_INTERVAL_MS, () => this.#sweep());
    const status = this.#job.status(null);
    return status.kind === 'failed' ? status : { kind: 'ready' };
  }

  #sweep(): void {
    this.#sweeper = null;
    if (this.#job === null) return;
    const { clock } = this.#options;
    this.#job.closeSnapshotIfExpired();
    if (clock.monotonicMs() - this.#lastRequestMs >= IDLE_TIMEOUT_MS) this.#release();
    else this.#sweeper = clock.after(SWEEP_INTERVAL_MS, () => this.#sweep());
  }

  /** Space of the shard is to be given back, which an open view would prevent. */
  abortForReclaim(shard: number): void {
    if (this.#job?.shard === shard)
      this.#job.abort('slots have moved away meanwhile, and their space had to be given back: verify again');
  }

  #release(): void {
    this.#job?.release();
    this.#job = null;
  }

  close(): void {
    this.#sweeper?.cancel();
    this.#release();
  }
}
