/**
 * Orchestrates a run: starts the cluster, workloads and probes, injects faults, waits for recovery and checks the
 * histories.
 */

import { setMaxListeners } from 'node:events';
import { availableParallelism, loadavg } from 'node:os';
import { busyKeyOf } from '../../src/kv/chaos/client-workloads/busy-key/workload.js';
import { SimRandom } from '../../src/kv/chaos/support/random.js';
import { sleep } from '../../src/kv/chaos/support/sleep.js';
import { slotOfKey } from '../../src/shardctrl/index.js';
import { type ChaosOptions, commandOf } from './arguments.js';
import { connect } from './connect.js';
import { runFaults } from './drivers/fault-driver.js';
import { changeLeaders } from './drivers/leader-driver.js';
import { MembershipDriver } from './drivers/membership-driver.js';
import { ReshardDriver } from './drivers/reshard-driver.js';
import { Journal } from './journal.js';
import { AvailabilityProbe } from './monitor/availability-probe.js';
import { ClusterMonitor } from './monitor/cluster-monitor.js';
import { type RunRecord, type TimedOperation, timingOf } from './report/run-record.js';
import type { SafetyCheck } from './report/safety-checks.js';
import type { RunPlan } from './run-plan.js';
import { LocalTestbed } from './testbed/local-testbed.js';
import type { Finding, WorkloadRun } from './workloads/workload.js';

/** Time allowed for pending operations to finish during recovery. Generous, for slow machines. */
const END_LIMIT_MS = 60_000;
/** Requests time out after 10 s, so a workload that takes this long to stop is hung. */
const WORKLOAD_LIMIT_MS = 60_000;
const MAX_SHOWN = 200;

export interface ChaosPorts {
  readonly print: (line: string) => void;
  /** Ends the run early. */
  readonly interrupt: AbortSignal;
  /** Registers the testbed for cleanup on a forced exit; null once it is closed. */
  readonly onTestbed: (testbed: LocalTestbed | null) => void;
  /** Called before the node logs are deleted. */
  readonly beforeClose: (testbed: LocalTestbed, failed: boolean) => void;
}

export interface RunResult {
  readonly record: RunRecord;
  readonly runs: readonly NamedRun[];
}

export interface NamedRun {
  readonly name: string;
  readonly run: WorkloadRun;
}

export async function runChaos(options: ChaosOptions, plan: RunPlan, ports: ChaosPorts): Promise<RunResult> {
  const random = new SimRandom(options.seed);
  const beganMs = performance.now();
  // Reset once the cluster is up.
  let zeroMs = beganMs;
  const journal = new Journal(() => performance.now() - zeroMs, ports.print);
  const external = options.endpoints.length > 0;
  const testbed = external ? null : await openTestbed(options, plan, journal, random);
  ports.onTestbed(testbed);
  zeroMs = performance.now();
  const chaosRun = new ChaosRun(options, plan, { journal, random, testbed, interrupt: ports.interrupt });
  try {
    await chaosRun.run();
  } catch (error) {
    harnessFailed(journal, error);
  } finally {
    await chaosRun.close();
    if (testbed !== null) ports.beforeClose(testbed, chaosRun.failed);
    await testbed?.close();
    ports.onTestbed(null);
  }
  return { record: chaosRun.record(), runs: chaosRun.runs };
}

const harnessFailed = (journal: Journal, error: unknown): void =>
  journal.crash(`the harness failed: ${(error as Error).stack ?? String(error)}`);

function openTestbed(options: ChaosOptions, plan: RunPlan, journal: Journal, random: SimRandom): Promise<LocalTestbed> {
  const { nodes, shards, replicas } = options;
  const { network, smallDisks, faketime } = plan;
  const spareHosts = plan.replacesNodes ? 1 : 0;
  return LocalTestbed.open({ nodes, spareHosts, shards, replicas, network, smallDisks, faketime, journal, random });
}

interface RunContext {
  readonly journal: Journal;
  readonly random: SimRandom;
  readonly testbed: LocalTestbed | null;
  readonly interrupt: AbortSignal;
}

const PASSED = { result: 'passed', reason: '' } as const;
const notRun = (reason: string) => ({ result: 'not_run', reason }) as const;

const operationsOf = (run: WorkloadRun): readonly TimedOperation[] =>
  run.calls?.map(timingOf) ?? run.history.operations();

/** Returns the result of a workload's check, provided that it found no violation. */
function coverageOf(run: WorkloadRun, hasFinished: boolean): Omit<SafetyCheck, 'name'> {
  if (operationsOf(run).every(({ outcome }) => outcome.kind === 'failed' || outcome.kind === 'unknown'))
    return notRun('no operation was answered');
  if (hasFinished) return PASSED;
  if (run.needsFinish) return notRun('it needs the final step, which failed');
  return { result: 'incomplete', reason: 'the history passed, but the check of the final state was not run' };
}

class ChaosRun {
  readonly runs: readonly NamedRun[];
  readonly #options: ChaosOptions;
  readonly #plan: RunPlan;
  readonly #ports: RunContext;
  readonly #endpoints: readonly string[];
  readonly #prefix: string;
  readonly #monitor: ClusterMonitor;
  readonly #probe: AvailabilityProbe;
  readonly #clientsStop = new AbortController();
  #members: MembershipDriver | null = null;
  readonly #findings: Finding[] = [];
  /** The checks that were reached, by name. Any finding turns one into `failed`. */
  readonly #checks = new Map<string, Omit<SafetyCheck, 'name'>>();
  #endMs: number | null = null;

  constructor(options: ChaosOptions, plan: RunPlan, ports: RunContext) {
    this.#options = options;
    this.#plan = plan;
    this.#ports = ports;
    setMaxListeners(0, this.#clientsStop.signal);
    const { journal, random, testbed } = ports;
    this.#endpoints = testbed === null ? options.endpoints : testbed.hosts.endpoints;
    // The timestamp keeps keys unique when a seed is reused on an external cluster.
    this.#prefix = `chaos/${options.seed}-${Date.now().toString(36)}/`;
    const now = (): number => journal.now();
    const common = { endpoints: this.#endpoints, prefix: this.#prefix, now };
    this.#monitor = new ClusterMonitor(this.#endpoints, journal);
    testbed?.setObserver(() => ({
      leaders: this.#monitor.leaders,
      members: this.#monitor.view?.nodes.map(({ id }) => id) ?? [],
    }));
    this.#probe = new AvailabilityProbe({ ...common, monitor: this.#monitor, random: random.fork('probe') });
    const context = { ...common, testbed, limitMs: options.limitMs, signal: this.#clientsStop.signal };
    this.runs = options.workloads.map(({ name, start }) => ({
      name,
      run: start({ ...context, random: random.fork(name) }),
    }));
  }

  async run(): Promise<void> {
    const { journal, random, interrupt } = this.#ports;
    await this.#monitor.start();
    await Promise.all(this.runs.map(({ run }) => run.prepare()));
    this.#probe.start();
    // Histories are still checked if a client throws.
    const failed = (error: unknown): void => journal.crash(`a client failed: ${(error as Error).stack}`);
    const clients = Promise.all(this.runs.map(({ run }) => run.run().catch(failed)));
    const stop = abortAfter(this.#options.timeMs, [interrupt, journal.crashed]);
    const common = { journal, random, signal: stop };
    const reshards = new ReshardDriver({
      ...common,
      endpoints: this.#endpoints,
      monitor: this.#monitor,
      busySlot: slotOfKey(Buffer.from(busyKeyOf(`${this.#prefix}busy-key/`))),
      restore: this.#ports.testbed === null,
      nodeLost: () => (this.#ports.testbed?.lost.size ?? 0) > 0,
    });
    const drivers = [
      this.#faults(stop),
      this.#options.reshard ? reshards.run() : sleep(this.#options.timeMs, stop),
      this.#options.members ? this.#changeMembers(stop) : null,
    ];
    // The same holds if a driver or the recovery throws.
    const report = (error: unknown): void => harnessFailed(journal, error);
    await Promise.all(drivers.map((driver) => driver?.catch(report)));
    await this.#recover(reshards).catch(report);
    this.#findings.push(...(this.#members?.findings ?? []));
    this.#clientsStop.abort();
    await withTimeout(WORKLOAD_LIMIT_MS, clients).catch((error: unknown) => journal.crash((error as Error).message));
    await this.#finish();
  }

  async #faults(stop: AbortSignal): Promise<void> {
    const { testbed, journal, random } = this.#ports;
    if (testbed === null || this.#plan.nemeses.length === 0) return sleep(this.#options.timeMs, stop);
    await runFaults({
      nemeses: this.#plan.nemeses,
      testbed,
      journal,
      probe: this.#probe,
      random: random.fork('faults'),
      limitMs: this.#options.limitMs,
      signal: stop,
    });
  }

  async #changeMembers(signal: AbortSignal): Promise<void> {
    const { testbed, journal } = this.#ports;
    const [monitor, random] = [this.#monitor, this.#ports.random.fork('members')];
    if (testbed === null) {
      const endpoints = (): readonly string[] => this.#endpoints;
      this.#findings.push(...(await changeLeaders({ endpoints, monitor, journal, random, signal })));
      const hasRun = journal.faults.some(({ track }) => track === 'members');
      this.#checks.set('members', hasRun ? PASSED : notRun('no leader transfer was attempted'));
      return;
    }
    const { replicas } = this.#options;
    this.#members = new MembershipDriver({ testbed, monitor, journal, random, signal, replicas });
    await this.#members.run();
  }

  /** Recovery phase: with all faults healed, every shard must serve and pending operations must finish. */
  async #recover(reshards: ReshardDriver): Promise<void> {
    const { journal, testbed } = this.#ports;
    for (const id of testbed?.ids ?? []) testbed?.start(id);
    const recoveryStartMs = journal.now();
    if (!(await this.#probe.whenServed(recoveryStartMs, this.#options.limitMs))) {
      const unserved = this.#probe.unservedSince(recoveryStartMs).join(', ');
      journal.stall(`${unserved} not served within ${this.#options.limitMs / 1000} s after faults stopped`);
    }
    await Promise.all([reshards.finish(END_LIMIT_MS), this.#members?.finish(END_LIMIT_MS)]);
    // After a crash this would only report the missing node again.
    if (this.#members === null || journal.crashes.length > 0) return;
    const isComplete = await this.#members.check(END_LIMIT_MS);
    this.#checks.set('members', isComplete ? PASSED : notRun('not every node reported its groups'));
  }

  async #finish(): Promise<void> {
    const { journal } = this.#ports;
    const unfinished = new Set<string>();
    for (const { name, run } of this.runs) {
      try {
        await run.finish();
      } catch (error) {
        unfinished.add(name);
        journal.stall(`${name}: ${(error as Error).message}`);
      }
    }
    // The checker blocks the event loop, which the probe would measure as downtime.
    await this.#stopMonitoring();
    for (const { name, run } of this.runs) {
      try {
        this.#findings.push(...run.check());
        this.#checks.set(name, coverageOf(run, !unfinished.has(name)));
      } catch (error) {
        this.#checks.set(name, notRun('the checker failed'));
        journal.crash(`checking ${name} failed: ${(error as Error).stack}`);
      }
    }
  }

  #safetyChecks(): SafetyCheck[] {
    const names = [...this.runs.map(({ name }) => name), ...(this.#options.members ? ['members'] : [])];
    return names.map((name) =>
      this.#findings.some(({ workload }) => workload === name)
        ? { name, result: 'failed', reason: '' }
        : { name, ...(this.#checks.get(name) ?? notRun('a node or the harness crashed')) },
    );
  }

  async #stopMonitoring(): Promise<void> {
    this.#endMs ??= this.#ports.journal.now();
    await this.#probe.stop();
    await this.#monitor.stop();
  }

  async close(): Promise<void> {
    this.#clientsStop.abort();
    await this.#stopMonitoring();
    for (const { run } of this.runs) run.close();
    if (this.#ports.testbed === null) await this.#removeKeys();
  }

  async #removeKeys(): Promise<void> {
    try {
      const client = connect({ endpoints: this.#endpoints });
      await client.deletePrefix(this.#prefix).finally(() => client.close());
    } catch (error) {
      this.#ports.journal.note(`could not delete keys with prefix ${this.#prefix}: ${(error as Error).message}`);
    }
  }

  /** True after any finding, crash or stall. */
  get failed(): boolean {
    const { crashes, stalls } = this.#ports.journal;
    return this.#findings.length + crashes.length + stalls.length > 0;
  }

  record(): RunRecord {
    const { journal, interrupt } = this.#ports;
    return {
      command: commandOf(this.#options),
      cluster: this.#description(),
      machine: `${availableParallelism()} cores, load ${loadavg()[0]!.toFixed(1)} at the end`,
      runMs: this.#endMs ?? journal.now(),
      limitMs: this.#options.limitMs,
      journal,
      samples: this.#probe.samples,
      workloads: this.runs.map(({ name, run }) => ({
        name,
        operations: operationsOf(run),
        extra: run.extraLines?.().length ?? 0,
      })),
      checks: this.#safetyChecks(),
      findings: this.#findings.slice(0, MAX_SHOWN),
      planned: [
        ...this.#plan.nemeses.map(({ name }) => name),
        ...(['reshard', 'members'] as const).filter((track) => this.#options[track]),
      ],
      skipped: this.#plan.skipped,
      interrupted: interrupt.aborted,
    };
  }

  #description(): string {
    const { nodes, shards, replicas, endpoints } = this.#options;
    if (endpoints.length > 0) return `the cluster at ${endpoints.join(', ')}`;
    const links = this.#plan.network === 'proxy' ? 'links through proxies' : 'a network namespace for each node';
    const hosts = this.#plan.replacesNodes ? ` rotating over ${nodes + 1} hosts` : '';
    return `${nodes} nodes${hosts}, ${shards} initial shards, ${replicas} replicas, ${links}`;
  }
}

/**
 * Aborts after `timeMs` or with the first signal. The result of `AbortSignal.any` could be garbage-collected while
 * awaited.
 */
function abortAfter(timeMs: number, signals: readonly AbortSignal[]): AbortSignal {
  const first = new AbortController();
  // Every driver adds listeners.
  setMaxListeners(0, first.signal);
  const timer = setTimeout(() => first.abort(), timeMs);
  const end = (): void => {
    clearTimeout(timer);
    first.abort();
  };
  for (const signal of signals) {
    if (signal.aborted) end();
    signal.addEventListener('abort', end, { once: true });
  }
  return first.signal;
}

async function withTimeout(limitMs: number, work: Promise<unknown>): Promise<void> {
  const late = new AbortController();
  const timer = sleep(limitMs, late.signal).then(() => {
    if (!late.signal.aborted) throw new Error(`clients did not finish within ${limitMs / 1000} s`);
  });
  await Promise.race([work, timer]).finally(() => late.abort());
}
