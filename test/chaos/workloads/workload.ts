/**
 * A workload runs clients, records their history and checks it afterwards, relying only on what the clients observed.
 */
import type { HistoryRecorder } from '../../../src/kv/chaos/checker/history.js';
import type { Call } from '../../../src/kv/chaos/client-workloads/workload.js';
import type { SimRandom } from '../../../src/kv/chaos/support/random.js';
import type { LocalTestbed } from '../testbed/local-testbed.js';

export interface WorkloadContext {
  readonly endpoints: readonly string[];
  /** Null for an existing cluster. */
  readonly testbed: LocalTestbed | null;
  /** Key prefix of this run, since the cluster may be shared. */
  readonly prefix: string;
  readonly random: SimRandom;
  readonly now: () => number;
  /** The value of `--limit`, which is raised on slow machines. */
  readonly limitMs: number;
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
  /** True if it cannot run on an existing cluster. */
  readonly needsTestbed?: boolean;
  start(context: WorkloadContext): WorkloadRun;
}
