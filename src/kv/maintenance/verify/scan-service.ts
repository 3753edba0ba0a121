/**
 * Serves verification scans, one at a time per node. Releases a scan whose coordinator has stopped polling, and a
 * scheduled scan that would delay a requested verification or a compaction.
 */

import type { GroupId, ReplicaHost, Timer } from '../../../raft/index.ts';
import type { Components } from '../../cluster/components.ts';
import { ScanJob } from './scan-job.ts';
import { type PrepareRequest, type ScanRequest, type ScanResponse, scanMethod } from './scan-schemas.ts';

const IDLE_TIMEOUT_MS = 30_000;
/** A scheduled scan that is idle for this long has lost its coordinator, and yields to the next controller leader. */
const ABANDONED_AFTER_MS = 7_000;
/** How long scheduled scans are rejected after other work. It bridges the gap between the shards of a requested run. */
const YIELD_MS = 3_000;
const SWEEP_INTERVAL_MS = 1_000;

interface ScanServiceOptions extends Components<'clock' | 'rpc' | 'throttle'> {
  readonly host: Pick<ReplicaHost, 'get' | 'failed'>;
  /** True if an open snapshot of the shard's engine would block other work. */
  readonly blocksWork: (shard: GroupId) => boolean;
}

const UNKNOWN: ScanResponse = { kind: 'unknown' };

export class ScanService {
  readonly #options: ScanServiceOptions;
  #job: ScanJob | null = null;
  #lastRequestMs = 0;
  #yieldUntilMs = Number.NEGATIVE_INFINITY;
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
        if (job.isScheduled) this.#release();
        else this.#yield();
        return UNKNOWN;
    }
  }

  #prepare(request: PrepareRequest): ScanResponse {
    const { clock, host, throttle, blocksWork } = this.#options;
    const nowMs = clock.monotonicMs();
    if (request.scheduled && (nowMs < this.#yieldUntilMs || blocksWork(request.shard))) {
      return { kind: 'busy', by: 'a requested verification or a compaction' };
    }
    if (this.#job?.isScheduled && (!request.scheduled || nowMs - this.#lastRequestMs >= ABANDONED_AFTER_MS)) {
      this.#release();
    }
    const job = this.#job;
    if (job !== null && job.checkpointId !== request.token) return { kind: 'busy', by: job.checkpointId };
    this.#lastRequestMs = nowMs;
    this.#job = job ?? new ScanJob({ clock, host, throttle, request });
    this.#sweeper ??= clock.after(SWEEP_INTERVAL_MS, () => this.#sweep());
    const status = this.#job.status(null);
    return status.kind === 'failed' ? status : { kind: 'ready' };
  }

  #sweep(): void {
    this.#sweeper = null;
    this.yieldIfBlocking();
    if (this.#job === null) return;
    const { clock } = this.#options;
    this.#job.closeSnapshotIfExpired();
    if (clock.monotonicMs() - this.#lastRequestMs >= IDLE_TIMEOUT_MS) this.#release();
    else this.#sweeper = clock.after(SWEEP_INTERVAL_MS, () => this.#sweep());
  }

  /** Releases a scheduled scan whose snapshot blocks other work. */
  yieldIfBlocking(): void {
    if (this.#job?.isScheduled && this.#options.blocksWork(this.#job.shard)) this.#yield();
  }

  /** Aborts the shard's scan, whose snapshot would prevent compaction from freeing space. */
  abortForReclaim(shard: number): void {
    if (this.#job?.shard === shard) this.#job.abort('aborted to reclaim the space of deleted data; verify again');
  }

  /** Releases the scan and rejects scheduled ones for a while, which tells their coordinator to try again later. */
  #yield(): void {
    this.#release();
    this.#yieldUntilMs = this.#options.clock.monotonicMs() + YIELD_MS;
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
