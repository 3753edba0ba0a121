/**
 * Orchestrates a run: starts the cluster, workloads and probes, injects faults, waits for recovery and checks the
 * histories.
 */

import { setMaxListeners } from 'node:events';
import { availableParallelism, loadavg } from 'node:os';
import { SimRandom } from '../support/random.js';
import { type ChaosOptions, commandOf } from './arguments.js';
import type { Feasible } from './feasible.js';
import { Journal } from './journal.js';
import { runFaults } from './lanes/fault-lane.js';
import { changeLeaders } from './lanes/leaders-lane.js';
import { MembersLane } from './lanes/members-lane.js';
import { ReshardLane } from './lanes/reshard-lane.js';
import { pause } from './pause.js';
import { removeKeys } from './remove-keys.js';
import type { RunRecord } from './report/run-record.js';
import { LocalSite } from './site/local-site.js';
import { ClusterWatch } from './watch/cluster-watch.js';
import { ServiceProbe } from './watch/service-probe.js';
import type { Finding, WorkloadRun } from './workloads/workload.js';

/** Time allowed for pending operations to finish during recovery. Generous, for slow machines. */
const END_LIMIT_MS = 60_000;
/** Requests time out after 10 s, so a workload that takes this long to stop is hung. */
const WORKLOAD_LIMIT_MS = 60_000;
const MAX_SHOWN = 200;

export interface ChaosPorts {
  readonly say: (line: string) => void;
  /** Ends the run early. */
  readonly interrupt: AbortSignal;
  /** Registers the testbed for cleanup on a forced exit; null once it is closed. */
  readonly onSite: (site: LocalSite | null) => void;
  /** Called before the node logs are deleted. */
  readonly beforeClose: (site: LocalSite, wrong: boolean) => void;
}

export interface RunResult {
  readonly record: RunRecord;
  readonly runs: readonly NamedRun[];
}

export interface NamedRun {
  readonly name: string;
  readonly run: WorkloadRun;
}

export async function runChaos(options: ChaosOptions, plan: Feasible, ports: ChaosPorts): Promise<RunResult> {
  const random = new SimRandom(options.seed);
  const beganMs = performance.now();
  // Reset once the cluster is up.
  let zeroMs = beganMs;
  const journal = new Journal(() => performance.now() - zeroMs, ports.say);
  const foreign = options.endpoints.length > 0;
  const site = foreign ? null : await openSite(options, plan, journal, random);
  ports.onSite(site);
  zeroMs = performance.now();
  const course = new Course(options, plan, { journal, random, site, interrupt: ports.interrupt });
  try {
    await course.run();
  } catch (error) {
    journal.crash(`the harness failed: ${(error as Error).stack ?? String(error)}`);
  } finally {
    await course.close();
    if (site !== null) ports.beforeClose(site, course.wrong);
    await site?.close();
    ports.onSite(null);
  }
  return { record: course.record(), runs: course.runs };
}

function openSite(options: ChaosOptions, plan: Feasible, journal: Journal, random: SimRandom): Promise<LocalSite> {
  const { nodes, shards, replicas } = options;
  const { network, smallDisks, faketime } = plan;
  const spareSeats = plan.replaces ? 1 : 0;
  return LocalSite.open({ nodes, spareSeats, shards, replicas, network, smallDisks, faketime, journal, random });
}

interface CoursePorts {
  readonly journal: Journal;
  readonly random: SimRandom;
  readonly site: LocalSite | null;
  readonly interrupt: AbortSignal;
}

class Course {
  readonly runs: readonly NamedRun[];
  readonly #options: ChaosOptions;
  readonly #plan: Feasible;
  readonly #ports: CoursePorts;
  readonly #endpoints: readonly string[];
  readonly #prefix: string;
  readonly #watch: ClusterWatch;
  readonly #probe: ServiceProbe;
  readonly #clientsStop = new AbortController();
  #members: MembersLane | null = null;
  #findings: Finding[] = [];
  #endMs: number | null = null;

  constructor(options: ChaosOptions, plan: Feasible, ports: CoursePorts) {
    this.#options = options;
    this.#plan = plan;
    this.#ports = ports;
    setMaxListeners(0, this.#clientsStop.signal);
    const { journal, random, site } = ports;
    this.#endpoints = site === null ? options.endpoints : site.seats.endpoints;
    // The timestamp keeps keys unique when a seed is reused on an external cluster.
    this.#prefix = `chaos/${options.seed}-${Date.now().toString(36)}/`;
    const now = (): number => journal.now();
    const common = { endpoints: this.#endpoints, prefix: this.#prefix, now };
    this.#watch = new ClusterWatch(this.#endpoints, journal);
    site?.learn(() => ({
      leaders: this.#watch.leaders,
      members: this.#watch.view?.nodes.map(({ id }) => id) ?? [],
    }));
    this.#probe = new ServiceProbe({ ...common, watch: this.#watch, random: random.fork('probe') });
    const context = { ...common, signal: this.#clientsStop.signal };
    this.runs = options.workloads.map(({ name, start }) => ({
      name,
      run: start({ ...context, random: random.fork(name) }),
    }));
  }

  async run(): Promise<void> {
    const { journal, random, interrupt } = this.#ports;
    await this.#watch.start();
    await Promise.all(this.runs.map(({ run }) => run.prepare()));
    this.#probe.start();
    // Histories are still checked if a client throws.
    const failed = (error: unknown): void => journal.crash(`a client failed: ${(error as Error).stack}`);
    const clients = Promise.all(this.runs.map(({ run }) => run.run().catch(failed)));
    const over = firstOf(this.#options.time_ms, [interrupt, journal.crashed]);
    const common = { journal, random, signal: over };
    const reshards = new ReshardLane({
      ...common,
      endpoints: this.#endpoints,
      watch: this.#watch,
      restore: this.#ports.site === null,
      nodeLost: () => (this.#ports.site?.spent.size ?? 0) > 0,
    });
    await Promise.all([
      this.#faults(over),
      this.#options.reshard ? reshards.run() : pause(this.#options.time_ms, over),
      this.#options.members ? this.#changeMembers(over) : null,
    ]);
    await this.#calm(reshards);
    this.#clientsStop.abort();
    await within(WORKLOAD_LIMIT_MS, clients).catch((error: unknown) => journal.crash((error as Error).message));
    await this.#finish();
  }

  async #faults(over: AbortSignal): Promise<void> {
    const { site, journal, random } = this.#ports;
    if (site === null || this.#plan.nemeses.length === 0) return pause(this.#options.time_ms, over);
    await runFaults({
      nemeses: this.#plan.nemeses,
      site,
      journal,
      probe: this.#probe,
      random: random.fork('faults'),
      limitMs: this.#options.limitMs,
      signal: over,
    });
  }

  async #changeMembers(signal: AbortSignal): Promise<void> {
    const { site, journal } = this.#ports;
    const [watch, random] = [this.#watch, this.#ports.random.fork('members')];
    if (site === null) {
      const endpoints = (): readonly string[] => this.#endpoints;
      this.#findings.push(...(await changeLeaders({ endpoints, watch, journal, random, signal })));
      return;
    }
    const { replicas } = this.#options;
    this.#members = new MembersLane({ site, watch, journal, random, signal, replicas });
    await this.#members.run();
  }

  /** Recovery phase: with all faults healed, every shard must serve and pending operations must finish. */
  async #calm(reshards: ReshardLane): Promise<void> {
    const { journal, site } = this.#ports;
    for (const id of site?.ids ?? []) site?.start(id);
    const calmMs = journal.now();
    const served = await this.#probe.whenServed(calmMs, this.#options.limitMs);
    if (served === null) {
      const unserved = this.#probe.unservedSince(calmMs).join(', ');
      journal.stall(`${unserved} not served within ${this.#options.limitMs / 1000} s of calm`);
    }
    await Promise.all([reshards.finish(END_LIMIT_MS), this.#members?.finish(END_LIMIT_MS)]);
    // After a crash this would only report the missing node again.
    if (journal.crashes.length === 0) await this.#members?.check(END_LIMIT_MS);
    this.#findings.push(...(this.#members?.findings ?? []));
  }

  async #finish(): Promise<void> {
    const { journal } = this.#ports;
    for (const { name, run } of this.runs) {
      try {
        await run.finish();
      } catch (error) {
        journal.stall(`${name}: ${(error as Error).message}`);
      }
    }
    // The checker blocks the event loop, which the probe would measure as downtime.
    await this.#watched();
    for (const { name, run } of this.runs) {
      try {
        this.#findings.push(...run.judge());
      } catch (error) {
        journal.crash(`checking ${name} failed: ${(error as Error).stack}`);
      }
    }
  }

  async #watched(): Promise<void> {
    this.#endMs ??= this.#ports.journal.now();
    await this.#probe.stop();
    await this.#watch.stop();
  }

  async close(): Promise<void> {
    this.#clientsStop.abort();
    await this.#watched();
    for (const { run } of this.runs) run.close();
    if (this.#ports.site === null) await this.#removeKeys();
  }

  async #removeKeys(): Promise<void> {
    try {
      await removeKeys(this.#endpoints, this.#prefix);
    } catch (error) {
      this.#ports.journal.note(`could not delete keys with prefix ${this.#prefix}: ${(error as Error).message}`);
    }
  }

  /** True after any finding, crash or stall. */
  get wrong(): boolean {
    const { crashes, stalls } = this.#ports.journal;
    return this.#findings.length + crashes.length + stalls.length > 0;
  }

  record(): RunRecord {
    const { journal, interrupt } = this.#ports;
    return {
      command: commandOf(this.#options),
      cluster: this.#describe(),
      machine: `${availableParallelism()} cores, load ${loadavg()[0]!.toFixed(1)} at the end`,
      runMs: this.#endMs ?? journal.now(),
      limitMs: this.#options.limitMs,
      journal,
      samples: this.#probe.samples,
      workloads: this.runs.map(({ name, run }) => ({
        name,
        operations: run.history.operations(),
        extra: run.extraLines?.().length ?? 0,
      })),
      findings: this.#findings.slice(0, MAX_SHOWN),
      skipped: this.#plan.skipped,
      interrupted: interrupt.aborted,
    };
  }

  #describe(): string {
    const { nodes, shards, replicas, endpoints } = this.#options;
    if (endpoints.length > 0) return `the cluster at ${endpoints.join(', ')}`;
    const links = this.#plan.network === 'proxy' ? 'links through proxies' : 'a network namespace for each node';
    const seats = this.#plan.replaces ? ` that come and go in ${nodes + 1} seats` : '';
    return `${nodes} nodes${seats}, ${shards} shards at first, ${replicas} replicas, ${links}`;
  }
}

/**
 * Aborts after `timeMs` or with the first signal. The result of `AbortSignal.any` could be garbage-collected while
 * awaited.
 */
function firstOf(timeMs: number, signals: readonly AbortSignal[]): AbortSignal {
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

async function within(limitMs: number, work: Promise<unknown>): Promise<void> {
  const late = new AbortController();
  const timer = pause(limitMs, late.signal).then(() => {
    if (!late.signal.aborted) throw new Error(`clients did not end within ${limitMs / 1000} s`);
  });
  await Promise.race([work, timer]).finally(() => late.abort());
}
