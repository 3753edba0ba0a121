/** The data of a finished run, from which the reports and exit code are derived. */
import type { Operation } from '../../../src/kv/chaos/checker/history.js';
import type { Call } from '../../../src/kv/chaos/client-workloads/workload.js';
import type { Journal } from '../journal.js';
import type { Sample } from '../monitor/availability-probe.js';
import type { Finding } from '../workloads/workload.js';
import type { SafetyCheck } from './safety-checks.js';

/** What the reports need of an operation. */
export interface TimedOperation extends Pick<Operation, 'call' | 'return'> {
  readonly outcome: { readonly kind: Operation['outcome']['kind'] | 'committed' };
}

export const timingOf = ({ callMs, returnMs, outcome }: Call): TimedOperation => ({
  call: callMs,
  return: outcome === 'unknown' ? null : returnMs,
  outcome: { kind: outcome === 'rejected' ? 'failed' : outcome },
});

export interface WorkloadRecord {
  readonly name: string;
  readonly operations: readonly TimedOperation[];
  /** Number of scans. */
  readonly extra: number;
}

export interface RunRecord {
  /** Command that repeats the run. */
  readonly command: string;
  /** `3 nodes, 2 shards, 3 replicas, links through proxies`. */
  readonly cluster: string;
  /** Core count and load, needed to interpret timings. */
  readonly machine: string;
  readonly runMs: number;
  readonly limitMs: number;
  readonly journal: Pick<Journal, 'faults' | 'leaders' | 'epochs' | 'notes' | 'crashes' | 'stalls'>;
  readonly samples: readonly Sample[];
  readonly workloads: readonly WorkloadRecord[];
  readonly checks: readonly SafetyCheck[];
  readonly findings: readonly Finding[];
  /** The nemeses that were to run. */
  readonly planned: readonly string[];
  /** Requested but unsupported nemeses, with reasons. */
  readonly skipped: readonly string[];
  readonly interrupted: boolean;
}
