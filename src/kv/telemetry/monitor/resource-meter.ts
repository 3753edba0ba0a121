/** Measures the CPU and memory use of this process and the latency of its disk, over the last `RATE_WINDOW_S` seconds. */
import { type Clock, type DurationHistogram, every } from '../../../raft/index.ts';
import type { NodeStats, WorkerStats } from '../../api/admin/monitoring.ts';
import { RATE_WINDOW_S } from '../../api/limits/cluster-limits.ts';
import { durationAtRank } from './traffic.ts';

const SAMPLE_MS = 1_000;

/** Readings of the operating system. Times are totals since the process started. */
export interface ResourceSources {
  readonly version: string;
  readonly cpuMs: () => number;
  readonly busyMs: () => number;
  readonly memory: () => NonNullable<NodeStats['memory']>;
  /** The syncs of the log, and those of the probe that tests the disk while the log is idle. */
  readonly syncDurations: readonly DurationHistogram[];
}

export type ResourceUse = Pick<WorkerStats, 'version' | 'cpu' | 'memory' | 'disk_sync' | 'memory_share_bytes'>;

const rounded = (value: number): number => Math.round(value * 1_000) / 1_000;
const sumOf = (terms: readonly number[]): number => terms.reduce((sum, term) => sum + term, 0);

function readTotals(clock: Clock, { cpuMs, busyMs, syncDurations }: ResourceSources) {
  return {
    atMs: clock.monotonicMs(),
    cpuMs: cpuMs(),
    busyMs: busyMs(),
    syncMs: sumOf(syncDurations.map(({ sumMs }) => sumMs)),
    syncs: syncDurations.map((each) => each.counts()).reduce((a, b) => a.map((count, i) => count + b[i]!)),
  };
}

export class ResourceMeter {
  readonly #clock: Clock;
  readonly #sources: ResourceSources;
  /** Oldest first. */
  readonly #samples: ReturnType<typeof readTotals>[] = [];

  /** Samples for as long as `clock` runs timers. */
  constructor(clock: Clock, sources: ResourceSources) {
    this.#clock = clock;
    this.#sources = sources;
    this.#sample();
    every(clock, SAMPLE_MS, () => this.#sample());
  }

  #sample(): void {
    this.#samples.push(readTotals(this.#clock, this.#sources));
    if (this.#samples.length > (RATE_WINDOW_S * 1_000) / SAMPLE_MS) this.#samples.shift();
  }

  read(): ResourceUse {
    const before = this.#samples[0]!;
    const now = readTotals(this.#clock, this.#sources);
    const elapsedMs = Math.max(1, now.atMs - before.atMs);
    const buckets = now.syncs.map((count, i) => count - before.syncs[i]!);
    const syncs = sumOf(buckets);
    return {
      version: this.#sources.version,
      cpu: {
        cores: rounded((now.cpuMs - before.cpuMs) / elapsedMs),
        event_loop: rounded(Math.min(1, (now.busyMs - before.busyMs) / elapsedMs)),
      },
      memory: this.#sources.memory(),
      ...(syncs > 0 && {
        disk_sync: {
          mean_ms: rounded((now.syncMs - before.syncMs) / syncs),
          p99_ms: rounded(durationAtRank(buckets, 0.99 * syncs)),
        },
      }),
    };
  }
}
