/**
 * A workload runs clients, records their history and checks it afterwards, relying only on what the clients observed.
 */
import type { HistoryRecorder } from '../../checker/history.js';
import type { SimRandom } from '../../support/random.js';
import type { Call } from '../../workloads/workload.js';

export interface WorkloadContext {
  readonly endpoints: readonly string[];
  /** Key prefix of this run, since the cluster may be shared. */
  readonly prefix: string;
  readonly random: SimRandom;
  readonly now: () => number;
  /** Stops new operations. */
  readonly signal: AbortSignal;
}

/** A violation, with the operations that demonstrate it. */
export interface Finding {
  readonly workload: string;
  readonly message: string;
}

export interface WorkloadRun {
  /** Writes initial data before faults begin. */
  prepare(): Promise<void>;
  /** Resolves after the signal aborts and the last operation ends. */
  run(): Promise<void>;
  /** Performs the final reads after recovery. */
  finish(): Promise<void>;
  /** True if the invariant has not been checked at all when `finish` throws. */
  readonly needsFinish?: boolean;
  check(): readonly Finding[];
  /** Single-key operations. */
  readonly history: HistoryRecorder;
  /** Multi-key operations, for workloads that have no single-key history. */
  readonly calls?: readonly Call[];
  /** Rows for `history-<name>-scans.jsonl`. */
  extraLines?(): readonly object[];
  close(): void;
}

export interface Workload {
  readonly name: string;
  readonly description: string;
  start(context: WorkloadContext): WorkloadRun;
}
