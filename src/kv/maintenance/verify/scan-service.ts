/** Serves verification scans, one at a time per node. Releases a scan whose coordinator has stopped polling. */

import type { Clock, ReplicaHost, Timer } from '../../../raft/index.js';
import type { Rpc } from '../../cluster/rpc/rpc.js';
import type { Throttle } from '../../cluster/throttle/throttle.js';
import { ScanJob } from './scan-job.js';
import { type PrepareRequest, type ScanRequest, type ScanResponse, scanMethod } from './scan-schemas.js';

const IDLE_TIMEOUT_MS = 30_000;
const SWEEP_INTERVAL_MS = 1_000;

interface ScanServiceOptions {
  readonly clock: Clock;
  readonly host: Pick<ReplicaHost, 'get' | 'failed'>;
  readonly rpc: Rpc;
  readonly throttle: Throttle;
}

const UNKNOWN: ScanResponse = { kind: 'unknown' };

export class ScanService {
  readonly #options: ScanServiceOptions;
  #job: ScanJob | null = null;
  #lastRequestMs = 0;
  #sweeper: Timer | null = null;

  constructor(options: ScanServiceOptions) {
    this.#options = options;
    options.rpc.serve(scanMethod, (request) => this.#handle(request));
  }

  #handle(request: ScanRequest): ScanResponse {
    if (request.op === 'prepare') return this.#prepare(request);
    const job = this.#job;
    if (job === null || job.checkpointId !== request.token) return UNKNOWN;
    this.#lastRequestMs = this.#options.clock.monotonicMs();
    switch (request.op) {
      case 'look':
        return job.status(request.index);
      case 'keep':
        return { kind: 'ready' };
      case 'slots':
        return job.slots(request.block);
      case 'list':
        return job.list(request.slots);
      case 'release':
        this.#release();
        return UNKNOWN;
    }
  }

  #prepare(request: PrepareRequest): ScanResponse {
    const job = this.#job;
    if (job !== null && job.checkpointId !== request.token) return { kind: 'busy', by: job.checkpointId };
    const { clock, host, throttle } = this.#options;
    this.#lastRequestMs = clock.monotonicMs();
    this.#job = job ?? new ScanJob({ clock, host, throttle, request });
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

  /** Aborts the shard's scan, whose snapshot would prevent compaction from freeing space. */
  abortForReclaim(shard: number): void {
    if (this.#job?.shard === shard) this.#job.abort('aborted to reclaim the space of deleted data; verify again');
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
