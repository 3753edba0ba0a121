/** The data of a finished run, from which the reports and the exit code are derived. Times are those of the journal. */
import type { Sample } from '../monitor/availability-probe.ts';
import type { FaultSpan, Journal, Note } from '../monitor/journal.ts';
import type { WorkloadHistory } from '../workloads/workload-set.ts';
import type { SafetyCheck } from './safety-checks.ts';

export interface Period {
  readonly fromMs: number;
  readonly toMs: number;
}

/** An operation as the report shows it. */
export interface ShownOperation {
  readonly client: string | null;
  /** The node that responded, if any. */
  readonly node: string | null;
  readonly request: string;
  readonly response: string;
  readonly callMs: number;
  /** Null if it may take effect at any later time. */
  readonly returnMs: number | null;
}

/** A violation. */
export interface Finding {
  /** The name of the check. */
  readonly workload: string;
  /** The first line sums it up. */
  readonly message: string;
  /** When it became visible, or null if it has no operations. */
  readonly atMs: number | null;
  /** The few operations that contradict each other, in the order of their calls. */
  readonly operations: readonly ShownOperation[];
}

/** A fault or workload that the run could not use, or a guarantee that it could not test. */
export interface Untested {
  readonly name: string;
  readonly reason: string;
}

/** What the verdict depends on. */
export interface Outcome {
  /** The key prefix of the run, which the reports leave out. */
  readonly prefix: string;
  readonly checks: readonly SafetyCheck[];
  readonly findings: readonly Finding[];
  readonly journal: {
    readonly faults: readonly FaultSpan[];
    readonly crashes: readonly Note[];
    readonly stalls: readonly Note[];
  };
  /** The faults and changes that were to run. */
  readonly planned: readonly string[];
  readonly interrupted: boolean;
}

export interface RunRecord extends Outcome {
  /** Command that repeats the run. */
  readonly command: string;
  /** `3 nodes, 2 initial shards, 3 replicas, links through proxies`. */
  readonly cluster: string;
  /** Core count and load, needed to interpret timings. */
  readonly machine: string;
  readonly runMs: number;
  /** The time in which faults were injected. */
  readonly active: Period;
  readonly limitMs: number;
  readonly journal: Pick<Journal, 'faults' | 'leaders' | 'epochs' | 'notes' | 'crashes' | 'stalls'>;
  readonly samples: readonly Sample[];
  readonly histories: readonly WorkloadHistory[];
  /** What was requested, but is not supported here. */
  readonly skipped: readonly Untested[];
}
