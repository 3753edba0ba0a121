/** The phases of a run: prepare the workloads, inject faults, wait for recovery, make the final reads and check. */
import { setMaxListeners } from 'node:events';
import { availableParallelism, loadavg } from 'node:os';
import { getHeapStatistics } from 'node:v8';
import type { SeededRandom } from '../../seeded-random.ts';
import { AvailabilityProbe } from './monitor/availability-probe.ts';
import type { ClusterMonitor } from './monitor/cluster-monitor.ts';
import type { Journal } from './monitor/journal.ts';
import type { ChaosOptions } from './options.ts';
import { type Judgement, judgeHistories } from './report/judge.ts';
import type { RunRecord, Untested } from './report/run-record.ts';
import { sleep } from './support/sleep.ts';
import type { Testbed } from './testbed/testbed.ts';
import { WorkloadSet } from './workloads/workload-set.ts';

const POLL_MS = 1_000;
const PROGRESS_MS = 10_000;
/**
 * A run without `--time` stops its faults this long after its start, even if some have not had their turn. With the
 * recovery and the checks, it then ends within ten minutes.
 */
export const MAX_COMPLETE_RUN_MS = 540_000;
/** Loading many keys can take most of that time. */
const MIN_FAULTS_MS = 420_000;
/** The histories are held in memory, and checking them takes as much again. */
const MAX_HEAP_SHARE = 0.45;

/** What the drivers of a target get from the run. */
export interface DriverContext {
  readonly workloads: WorkloadSet;
  readonly probe: AvailabilityProbe;
  /** Aborts when the faults must stop. */
  readonly signal: AbortSignal;
}

/** The cluster under test, together with the faults and changes that it gets. */
export interface Target {
  readonly description: string;
  /** The key prefix of the run. */
  readonly prefix: string;
  /** Includes the hosts on which a node may start later. */
  readonly endpoints: readonly string[];
  /** Null for an existing cluster. */
  readonly testbed: Testbed | null;
  readonly monitor: ClusterMonitor;
  /** The names under which the journal will have the faults and changes. */
  readonly planned: readonly string[];
  readonly skipped: readonly Untested[];
  /** Starts the drivers. Each promise resolves when its driver has stopped and healed its fault. */
  drive(context: DriverContext): Promise<void>[];
  /** True once each planned fault and change has had its turn. */
  isComplete(): boolean;
  /** Waits for the changes in flight, on a cluster that serves and while the clients still run. */
  settle(): Promise<void>;
  /** Runs the checks that ask the cluster instead of a history, after the clients have stopped. */
  check(isServing: boolean): Promise<Judgement>;
  /** Undoes the run's changes to an existing cluster. */
  cleanUp?(): Promise<void>;
}

export class ChaosRun {
  readonly #options: ChaosOptions;
  readonly #target: Target;
  readonly #journal: Journal;
  readonly #probe: AvailabilityProbe;
  readonly #workloads: WorkloadSet;
  /** The endpoints that the final reads avoid. */
  #avoided: readonly string[] = [];

  constructor(options: ChaosOptions, target: Target, journal: Journal, random: SeededRandom) {
    this.#options = options;
    this.#target = target;
    this.#journal = journal;
    const { endpoints, prefix, monitor, testbed } = target;
    const now = (): number => journal.now();
    this.#probe = new AvailabilityProbe({ endpoints, prefix, monitor, now, random: random.fork('probe') });
    const nodeAt = (endpoint: string): string =>
      testbed?.hosts.nodeAt(endpoint) ??
      monitor.view?.nodes.find(({ http }) => endpoint.endsWith(`//${http}`))?.id ??
      endpoint;
    const currentEndpoints = (): readonly string[] => this.#currentEndpoints();
    const wasShortOfSpace = (): boolean => monitor.wasShortOfSpace;
    const shared = { endpoints, currentEndpoints, nodeAt, wasShortOfSpace, testbed, random, keys: options.keys };
    this.#workloads = new WorkloadSet(options.workloads, shared, { prefix, limitMs: options.limitMs }, journal);
  }

  #currentEndpoints(): readonly string[] {
    const { testbed, endpoints } = this.#target;
    return (testbed?.cluster.endpoints ?? endpoints).filter((endpoint) => !this.#avoided.includes(endpoint));
  }

  /** Returns the nodes that do not respond, and names them. None is returned if all are silent. */
  #noteSilentNodes(): readonly string[] {
    const all = this.#currentEndpoints();
    const silent = all.filter((endpoint) => this.#target.monitor.silent.includes(endpoint));
    if (silent.length > 0) this.#journal.note(`no response from ${silent.join(', ')}`);
    return silent.length < all.length ? silent : [];
  }

  /** Never rejects: a failure of the harness is recorded as a crash, and the histories so far are still checked. */
  async run(interrupt: AbortSignal): Promise<RunRecord> {
    const [journal, workloads, target] = [this.#journal, this.#workloads, this.#target];
    const failed = (error: unknown): void => journal.crash(`the harness failed: ${(error as Error).stack ?? error}`);
    this.#noteSilentNodes();
    journal.progress('writing the initial keys');
    await workloads.prepare();
    this.#probe.start();
    workloads.start();
    const fromMs = journal.now();
    const stop = new AbortController();
    setMaxListeners(0, stop.signal);
    const drivers = target
      .drive({ workloads, probe: this.#probe, signal: stop.signal })
      .map((each) => each.catch(failed));
    await this.#supervise(fromMs).catch(failed);
    stop.abort();
    const active = { fromMs, toMs: journal.now() };
    await Promise.all(drivers);

    journal.progress('waiting for the cluster to recover');
    const isServing = await this.#whenServing();
    if (isServing && !journal.ended.aborted) await target.settle().catch(failed);
    await workloads.stop(isServing);
    // The shards can serve without a node that is still down, and each request to it would wait for its timeout.
    this.#avoided = this.#noteSilentNodes();
    if (isServing) journal.progress('making the final reads');
    if (isServing) await workloads.finish();
    // The probe must stop before the checks: they block the event loop, which it would measure as an outage.
    const runMs = journal.now();
    await this.#probe.stop();
    const ofCluster = await target.check(isServing).catch((error) => void failed(error));
    await target.monitor.stop();
    const histories = workloads.histories();
    if (isServing && target.cleanUp !== undefined) await workloads.cleanUp();
    workloads.close();
    await target.cleanUp?.().catch(failed);

    journal.progress(`checking ${workloads.operationCount} operations`);
    const { checks, findings } = judgeHistories(histories, active, (text) => journal.crash(text));
    const { command, limitMs } = this.#options;
    const { prefix, planned, skipped, description: cluster } = target;
    return {
      ...{ command, cluster, prefix, limitMs, runMs, active, journal, histories, planned, skipped },
      machine: `${availableParallelism()} cores, load ${loadavg()[0]!.toFixed(1)} at the end`,
      samples: this.#probe.samples,
      checks: [...checks, ...(ofCluster?.checks ?? [])],
      findings: [...findings, ...(ofCluster?.findings ?? [])],
      interrupted: interrupt.aborted,
    };
  }

  /** Prints progress and checks the latest operations, until the faults must stop. */
  async #supervise(fromMs: number): Promise<void> {
    const [journal, { timeMs }] = [this.#journal, this.#options];
    const endMs = timeMs === null ? Math.max(MAX_COMPLETE_RUN_MS, fromMs + MIN_FAULTS_MS) : fromMs + timeMs;
    for (let printedMs = fromMs; !journal.ended.aborted && journal.now() < endMs;) {
      await sleep(Math.min(POLL_MS, endMs - journal.now()), journal.ended);
      this.#workloads.pace.adjust(this.#probe.latencyMs);
      this.#workloads.checkRecent();
      if (timeMs === null && this.#target.isComplete()) return;
      const { used_heap_size: usedBytes, heap_size_limit: limitBytes } = getHeapStatistics();
      if (usedBytes > MAX_HEAP_SHARE * limitBytes)
        return journal.note('ending early, because the histories fill the memory');
      if (journal.now() < printedMs + PROGRESS_MS) continue;
      printedMs = journal.now();
      journal.progress(this.#progressLine(timeMs === null ? null : endMs));
    }
  }

  #progressLine(endMs: number | null): string {
    const [journal, { planned, monitor }] = [this.#journal, this.#target];
    const tried = planned.filter((name) => journal.hasFinished(name)).length;
    const unserved = this.#probe.unservedSince(journal.now() - 2 * POLL_MS);
    return [
      `progress: ${this.#workloads.operationCount} operations`,
      ...(planned.length > 0 ? [`${tried} of ${planned.length} kinds of fault tried`] : []),
      `${monitor.shards.length - unserved.length} of ${monitor.shards.length} shards serving`,
      ...(endMs === null ? [] : [`${Math.max(0, Math.round((endMs - journal.now()) / 1000))} s left`]),
    ].join(', ');
  }

  /** With all faults healed, every shard must accept a write. */
  async #whenServing(): Promise<boolean> {
    const [journal, { limitMs }] = [this.#journal, this.#options];
    const { testbed } = this.#target;
    for (const id of testbed?.ids ?? []) testbed?.start(id);
    const sinceMs = journal.now();
    if (await this.#probe.whenServed(sinceMs, limitMs)) return true;
    journal.stall(`after faults stopped, ${this.#probe.describeOutage(sinceMs, limitMs)}`);
    return false;
  }
}

/** Returns a key prefix that no other run has, even with the same seed. */
export const newPrefix = (seed: string): string =>
  `chaos/${seed}-${Date.now().toString(36)}${process.pid.toString(36)}/`;
