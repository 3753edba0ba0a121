/**
 * Runs one seed: starts a cluster, runs the workload under faults, waits for recovery, runs the final checks and
 * scenarios, and checks the history for linearizability. See docs/design/simulator.md.
 */

import { HistoryRecorder } from '../../../src/kv/chaos/checker/history.ts';
import { checkLinearizable } from '../../../src/kv/chaos/checker/linearizability.ts';
import { registerModel } from '../../../src/kv/chaos/checker/register-model.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { SimScheduler } from '../../support/clock.ts';
import { SimNetwork } from '../../support/network.ts';
import { ProcessGone } from '../../support/process-gone.ts';
import { SimHttp } from '../../support/sim-http.ts';
import type { ClusterView } from '../cluster/cluster-view.ts';
import { newestMap } from '../cluster/newest-map.ts';
import { RECOVERY_TIMEOUT_MS } from '../cluster/run-context.ts';
import { SimNode } from '../cluster/sim-node.ts';
import { withSpies } from '../common/spy.ts';
import { CHECKOUT, Trace } from '../common/trace.ts';
import { runDisaster } from '../disaster/disaster.ts';
import { latePauses } from '../faults/admin/late-pauses.ts';
import { isFinalized, prepareRollingUpgrade } from '../faults/admin/rolling-upgrade.ts';
import { drawFaults, type Fault } from '../faults/catalog.ts';
import { takeOverAddress } from '../faults/client/address-takeover.ts';
import { lateLeaseEnds } from '../faults/client/late-lease-ends.ts';
import { ShortLists } from '../faults/client/short-lists.ts';
import { planEarly } from '../faults/migration/early-plan.ts';
import { missedForks } from '../faults/migration/missed-forks.ts';
import { SmallBatches } from '../faults/migration/small-batches.ts';
import { Nemesis } from '../faults/nemesis.ts';
import { runFinalAdminOperation } from '../final-checks/final-admin-operation.ts';
import { FinalRequests } from '../final-checks/final-requests.ts';
import { sendInvalidRequests } from '../final-checks/invalid-requests.ts';
import { checkGracefulStop } from '../final-checks/leader-transfer.ts';
import { checkLongOutage } from '../final-checks/long-outage.ts';
import { type AuditContext, auditQuiescent } from '../final-checks/quiescent-audit.ts';
import { NoUnsafeRetry } from '../invariants/idempotency/no-unsafe-retry.ts';
import { runFaultyRestore } from '../restore/faulty-restore.ts';
import { runScenarios } from '../scenarios/all.ts';
import { Backups } from '../workload/backups.ts';
import { RedisClients } from '../workload/redis-clients.ts';
import { FIRST_POINTS_SEED, FollowedBackup } from '../workload/restore-points.ts';
import { Tokens } from '../workload/tokens.ts';
import { type SimWatcher, startWatchers } from '../workload/watchers.ts';
import { Workload, type WorkloadStats } from '../workload/workload.ts';
import { Invariants } from './all-invariants.ts';
import { type ClusterShape, drawShape } from './cluster-shape.ts';
import type { Coverage } from './coverage.ts';

export interface SimulationOptions {
  readonly seed: number;
  /** Length of the fault phase in simulated seconds. */
  readonly seconds: number;
  readonly keepTrace: boolean;
  /** Restricts the faults that the seed draws to these. */
  readonly only?: readonly Fault[];
  /** Runs this scenario instead of those that the seed draws. */
  readonly scenario?: string | undefined;
  /** Ends the run after this simulated time, without the remaining checks. */
  readonly stopAtMs?: number | undefined;
}

export interface SimulationResult {
  readonly seed: number;
  /** The first violation, or null if the seed passed. */
  readonly violation: string | null;
  readonly digest: string;
  readonly simulatedMs: number;
  readonly steps: number;
  readonly faults: readonly Fault[];
  readonly operations: WorkloadStats;
  readonly epochs: number;
  readonly coverage: Coverage;
  readonly trace: readonly string[];
}

const START_LIMIT_MS = 60_000;
/** Share of runs that start a plan as soon as a map exists. */
const EARLY_PLAN_PROBABILITY = 0.15;
/** Share of runs in which nodes require tokens. */
const SECURE_PROBABILITY = 0.3;
/** How far a stale read may exceed its bound: an election timeout of leader uncertainty, plus clock drift. */
const STALE_TOLERANCE_MS = 2_000;

/** A disaster or a restore needs a cluster of its own, and costs about a third of a run. */
const SECOND_CLUSTER_EVERY = 5;
/** Seeds that are a multiple of this have Redis clients. */
const REDIS_EVERY = 3;

/** Polling interval of `#until`. */
const POLL_MS = 25;
/** Takes the place of a violation at `stopAtMs`, because every phase ends at a violation. */
const STOPPED = 'stopped';

export class Simulation {
  readonly #options: SimulationOptions;
  readonly #random: SeededRandom;
  readonly #scheduler = new SimScheduler();
  readonly #trace: Trace;
  readonly #network: SimNetwork;
  readonly #nodes: readonly SimNode[];
  readonly #faults: Set<Fault>;
  readonly #shape: ClusterShape;
  readonly #cluster: ClusterView;
  readonly #invariants: Invariants;
  #violation: string | null = null;
  /** True if the watcher's list of replicas needs a refresh. */
  #stale = true;
  #nextMilestoneMs = 0;
  #nemesis: Nemesis | null = null;

  constructor(options: SimulationOptions) {
    this.#options = options;
    this.#random = new SeededRandom(options.seed);
    this.#trace = new Trace(this.#scheduler, options.keepTrace);
    this.#network = new SimNetwork(this.#scheduler, this.#random);
    this.#faults = drawFaults(options.seed);
    if (options.only !== undefined)
      for (const fault of this.#faults) if (!options.only.includes(fault)) this.#faults.delete(fault);
    this.#shape = drawShape(this.#random, this.#faults);
    this.#nodes = this.#shape.nodes.map((drawn) => this.#makeNode(drawn));
    this.#invariants = new Invariants({
      scheduler: this.#scheduler,
      network: this.#network,
      nodes: this.#nodes,
      faults: this.#faults,
      limits: this.#shape.raft,
      failed: (what) => this.#fail(what),
    });
    this.#cluster = this.#invariants.cluster;
  }

  #makeNode(drawn: ClusterShape['nodes'][number]): SimNode {
    return new SimNode({
      ...drawn,
      scheduler: this.#scheduler,
      network: this.#network,
      random: this.#random.fork(drawn.id),
      trace: this.#trace,
      failed: (what) => this.#fail(what),
      changed: () => {
        this.#stale = true;
      },
      dying: () => this.#check(),
      tornPages: this.#faults.has('torn_page'),
      anyWiped: () => this.#nodes.some((node) => node.wasWiped),
      ended: (node) => this.#nemesis?.ended(node),
    });
  }

  #fail(what: string): void {
    if (this.#violation !== null) return;
    this.#violation = `${this.#scheduler.nowMs.toFixed(0)} ms: ${what}`;
    // Strip local paths from stacks.
    this.#trace.add('VIOLATION', what.replaceAll(CHECKOUT, '.'));
  }

  async run(): Promise<SimulationResult> {
    const nodes = this.#nodes;
    const http = new SimHttp(this.#scheduler, new Map(nodes.map((node) => [node.id, node])), this.#random);
    const noUnsafeRetry = new NoUnsafeRetry((what) => this.#fail(what));
    http.onSent((request, response) => noUnsafeRetry.sent(request, response));
    if (this.#faults.has('address_takeover'))
      takeOverAddress(http, this.#random.fork('takeover').pick(nodes).id, this.#trace, (what) => this.#fail(what));
    const history = new HistoryRecorder(() => this.#scheduler.nowMs);
    const workload = new Workload({
      scheduler: this.#scheduler,
      http,
      // Clients discover the nodes that join later.
      endpoints: nodes.filter((node) => node.isInitialMember).map((node) => `http://${node.id}:80`),
      servingEndpoints: () => nodes.filter((node) => this.#cluster.mustServe(node)).map(({ id }) => `http://${id}:80`),
      random: this.#random,
      history,
      earlyMs: () => this.#invariants.expiryToleranceMs(),
      lateMs: STALE_TOLERANCE_MS,
      anyCorrupt: () => nodes.some((node) => node.diskFault === 'corrupt'),
      trace: this.#trace,
      failed: (what) => this.#fail(what),
    });
    const lists = new ShortLists(this.#random.fork('short lists'));
    const batches = new SmallBatches(this.#random.fork('small batches'));
    const play = (): Promise<void> => this.#invariants.during(() => this.#play(http, workload, batches));
    const forks = missedForks(this.#random.fork('missed forks'));
    const pauses = latePauses(nodes, this.#random.fork('late holds'));
    const leaseEnds = lateLeaseEnds(nodes, this.#random.fork('late lease ends'));
    await this.#guarded(() => batches.during(() => lists.during(() => withSpies(play, [forks, pauses, leaseEnds]))));
    if (this.#violation === null) {
      // A failed run has calls in flight, which closing would reject after the trace has ended.
      workload.close();
      const verdict = checkLinearizable(registerModel, history.operations());
      if (!verdict.ok) {
        this.#fail(`linearizability: ${verdict.kind === 'violation' ? verdict.violation.message : verdict.message}`);
      }
    }
    const { seed } = this.#options;
    if (this.#violation === null && seed % SECOND_CLUSTER_EVERY === 0) await this.#guarded(() => runDisaster(seed));
    if (this.#violation === null && seed % SECOND_CLUSTER_EVERY === 1)
      await this.#guarded(() => runFaultyRestore(seed));
    return {
      seed: this.#options.seed,
      violation: this.#violation === STOPPED ? null : this.#violation,
      simulatedMs: this.#scheduler.nowMs,
      steps: this.#scheduler.steps,
      faults: [...this.#faults],
      operations: workload.stats,
      epochs: Math.max(0, ...nodes.map((node) => node.node?.maps.epoch ?? 0)),
      coverage: this.#invariants.coverage.count((id) => nodes.some(({ node }) => node?.maps.retired.includes(id))),
      trace: this.#trace.lines,
      digest: this.#trace.digest(),
    };
  }

  /** Reports exceptions and unhandled rejections as violations. */
  async #guarded(run: () => Promise<unknown>): Promise<void> {
    const onRejection = (error: unknown): void => {
      if (!(error instanceof ProcessGone))
        this.#fail(`unhandled rejection: ${(error as Error)?.stack ?? String(error)}`);
    };
    process.on('unhandledRejection', onRejection);
    try {
      await run();
    } catch (error) {
      this.#fail(`thrown: ${(error as Error).stack}`);
    } finally {
      process.off('unhandledRejection', onRejection);
    }
  }

  async #play(http: SimHttp, workload: Workload, batches: SmallBatches): Promise<void> {
    const beginUpgrade = this.#faults.has('rolling_upgrade')
      ? prepareRollingUpgrade({
          scheduler: this.#scheduler,
          nodes: this.#nodes,
          random: this.#random.fork('upgrade'),
          failed: (what) => this.#fail(what),
        })
      : null;
    const tokens = this.#drawTokens(http);
    for (const node of this.#nodes) if (node.isInitialMember) node.start();
    const early = this.#random.fork('early plan');
    if (early.chance(EARLY_PLAN_PROBABILITY)) {
      const node = early.pick(this.#nodes.filter(({ isInitialMember }) => isInitialMember));
      planEarly({ scheduler: this.#scheduler, trace: this.#trace, node });
    }
    if (!(await this.#until(() => this.#cluster.healthy(), START_LIMIT_MS)))
      return this.#fail(`no healthy cluster after ${START_LIMIT_MS} ms`);
    let written = false;
    workload.writeFixedKeys().then(
      () => {
        written = true;
      },
      (error: Error) => this.#fail(`initial writes failed: ${error.stack}`),
    );
    if (!(await this.#until(() => written, START_LIMIT_MS))) return this.#fail('initial writes timed out');
    workload.start();
    if (this.#options.seed % REDIS_EVERY === 0) workload.startRedis(this.#redisClients());
    void tokens?.run();
    const readers = {
      scheduler: this.#scheduler,
      http,
      nodes: this.#nodes,
      committed: this.#invariants.changes,
      trace: this.#trace,
      failed: (what: string) => this.#fail(what),
    };
    const watchers = startWatchers({ ...readers, random: this.#random.fork('watchers') }, workload.contended);
    const backups = new Backups({ ...readers, random: this.#random.fork('backups') });
    const points =
      this.#options.seed < FIRST_POINTS_SEED
        ? null
        : new FollowedBackup({ ...readers, random: this.#random.fork('points') });
    const nemesis = new Nemesis({
      scheduler: this.#scheduler,
      network: this.#network,
      http,
      nodes: this.#nodes,
      random: this.#random,
      faults: this.#faults,
      keys: workload.contended,
      targetSlots: (slots, what) => workload.targetSlots(slots, what),
      readAt: (node, slots, keys) => workload.readAt(node, slots, keys),
      readCorrupt: (node, key) => workload.readCorrupt(node, key),
      writeAt: (node, slots) => workload.writeAt(node, slots),
      writeElsewhere: (nodes, slots) => workload.writeElsewhere(nodes, slots),
      leaders: () => this.#cluster.replicas().filter((view) => view.replica.role === 'leader'),
      committed: (group) => this.#invariants.committed.last(group),
      trace: this.#trace,
      failed: (what) => this.#fail(what),
      resumed: () => this.#invariants.resumed(),
    });
    this.#nemesis = nemesis;
    this.#invariants.commandChecker.onApplied((group, command, result) => nemesis.applied(command, result, group));
    this.#invariants.watcher.onLeader((view, what) => nemesis.onRaftEvent(view, what));
    beginUpgrade?.();
    const endMs = this.#scheduler.nowMs + this.#options.seconds * 1000;
    await nemesis.during(() => this.#until(() => this.#scheduler.nowMs >= endMs, this.#options.seconds * 1000 + 1));
    if (this.#violation !== null) return;
    nemesis.recover();
    backups.stop();
    for (const watcher of watchers) watcher.catchUp();
    const healed = (): boolean =>
      nemesis.isQuiescent &&
      (!this.#faults.has('rolling_upgrade') || isFinalized(this.#nodes)) &&
      this.#cluster.healthy() &&
      this.#cluster.isControllerIdle();
    await this.#until(healed, RECOVERY_TIMEOUT_MS);
    workload.stop();
    points?.stop();
    if (!(await this.#until(() => backups.finished && points?.finished !== false, RECOVERY_TIMEOUT_MS)))
      this.#fail(`backups still fail after the faults; ${this.#cluster.describe()}`);
    tokens?.finish();
    await this.#checkWatchers(watchers);
    await this.#until(() => tokens?.done !== false, RECOVERY_TIMEOUT_MS);
    if (batches.isEnabled) await this.#whilePlanAdvances();
    const limitMs = RECOVERY_TIMEOUT_MS + this.#backlogMs();
    const settled = await this.#until(
      () => workload.open === 0 && healed() && this.#cluster.replicasAgree() && this.#cluster.leftovers().length === 0,
      limitMs,
    );
    if (!settled)
      return this.#fail(
        `no recovery within ${limitMs} ms: ` + `${workload.open} operations pending; ${this.#cluster.describe()}`,
      );
    await this.#finalChecks(http);
    backups.check();
    if (this.#violation === null) await points?.check();
  }

  /**
   * Returns the time that the disks may need for the entries that replicas still lack. A seed can combine a slow disk with
   * two Appends in flight and one entry in each. A follower then stores two entries per sync, which is fewer than the
   * clients write, and has a backlog of over a minute when they stop.
   */
  #backlogMs(): number {
    const [replicas, { nodes, raft }] = [this.#cluster.replicas(), this.#shape];
    const times = replicas.map(({ node, group, replica }) => {
      const commit = Math.max(
        ...replicas.filter((other) => other.group === group).map((other) => other.replica.commit),
      );
      const syncMs = nodes.find(({ id }) => id === node)?.syncMs ?? 0;
      return ((commit - replica.commit) * syncMs) / raft.maxInflightMessages;
    });
    return Math.ceil(Math.max(0, ...times));
  }

  /**
   * A plan can have hundreds of small batches, and on slow disks each takes over half a second. No fixed time limit
   * fits that, so the limit applies to each batch instead. The wait ends, because every batch moves at least one slot.
   */
  async #whilePlanAdvances(): Promise<void> {
    const first = this.#cluster.runningPlan();
    for (let plan = first; plan !== null && plan.id === first?.id; plan = this.#cluster.runningPlan()) {
      const { id, receipts } = plan;
      const hasAdvanced = (): boolean => {
        const now = this.#cluster.runningPlan();
        return now?.id !== id || now.receipts > receipts;
      };
      if (!(await this.#until(hasAdvanced, RECOVERY_TIMEOUT_MS)))
        return this.#fail(`plan ${id} is stuck after ${receipts} batches; ${this.#cluster.describe()}`);
    }
  }

  #redisClients(): RedisClients {
    return new RedisClients('any', {
      scheduler: this.#scheduler,
      cluster: this.#cluster,
      random: this.#random.fork('redis'),
      trace: this.#trace,
      fail: (what) => this.#fail(what),
    });
  }

  #drawTokens(http: SimHttp): Tokens | null {
    const random = this.#random.fork('tokens');
    if (!random.chance(SECURE_PROBABILITY)) return null;
    const failed = (what: string): void => this.#fail(what);
    return new Tokens({ scheduler: this.#scheduler, http, nodes: this.#nodes, random, failed });
  }

  async #checkWatchers(watchers: readonly SimWatcher[]): Promise<void> {
    const missing = (): string[] => watchers.flatMap((watcher) => watcher.missing());
    if (!(await this.#until(() => missing().length === 0, RECOVERY_TIMEOUT_MS))) {
      this.#fail(`watch: ${missing().join('; ')}; ${this.#cluster.describe()}`);
    }
    for (const watcher of watchers) watcher.stop();
    // The remaining checks wait for trimming to end and for retired shards to be deleted.
    for (const node of this.#nodes) node.watch.retentionMs = 1_000;
  }

  async #finalChecks(http: SimHttp): Promise<void> {
    const run: AuditContext = {
      cluster: this.#cluster,
      scheduler: this.#scheduler,
      network: this.#network,
      random: this.#random,
      until: (condition, limitMs) => this.#until(condition, limitMs),
      fail: (what) => this.#fail(what),
      seed: this.#options.seed,
      committed: this.#invariants.committed,
      rejections: this.#invariants.rejections,
      immutableMaps: this.#invariants.immutableMaps,
      queues: this.#invariants.queues,
      commandChecker: this.#invariants.commandChecker,
      snapshotLogBytes: this.#shape.raft.snapshotLogBytes,
    };
    await auditQuiescent(run);
    if (this.#violation === null) await this.#finalRequests(http);
    const stopped =
      this.#violation === null && !(await runFinalAdminOperation(run)) ? await checkGracefulStop(run) : null;
    if (this.#violation === null && stopped !== null) await checkLongOutage(run, stopped);
    if (this.#violation === null) await sendInvalidRequests(run);
    await runScenarios({ ...run, http, trace: this.#trace }, () => this.#violation === null, this.#options.scenario);
  }

  async #finalRequests(http: SimHttp): Promise<void> {
    const nodes = this.#nodes.filter((node) => this.#cluster.mustServe(node));
    const last = new FinalRequests({
      scheduler: this.#scheduler,
      http,
      random: this.#random.fork('last requests'),
      nodes,
      shards: newestMap(nodes)?.shards ?? [],
      failed: (what) => this.#fail(what),
    });
    last.begin();
    if (!(await this.#until(() => last.finished, RECOVERY_TIMEOUT_MS))) this.#fail('final requests timed out');
  }

  /** Runs until the condition holds, checking invariants after every event. Returns false on a timeout or violation. */
  async #until(condition: () => boolean, limitMs: number): Promise<boolean> {
    const untilMs = this.#scheduler.nowMs + limitMs;
    let held = false;
    // A timer keeps the clock going even if nothing else would.
    const poll = (): void => {
      this.#milestone();
      if (this.#scheduler.nowMs > (this.#options.stopAtMs ?? Number.POSITIVE_INFINITY)) this.#violation ??= STOPPED;
      held = condition();
      if (!held && this.#scheduler.nowMs < untilMs) this.#scheduler.after(POLL_MS, poll);
    };
    poll();
    await this.#scheduler.runWhile(() => {
      this.#check();
      return !held && this.#violation === null;
    }, untilMs);
    return held && this.#violation === null;
  }

  /**
   * Traces a summary every simulated second, so that diverging runs get different digests even if they log the same.
   */
  #milestone(): void {
    if (this.#scheduler.nowMs < this.#nextMilestoneMs) return;
    this.#nextMilestoneMs = this.#scheduler.nowMs + 1_000;
    const { delivered, lost, duplicated, reordered, resets } = this.#network.stats;
    const logs = this.#invariants.watcher.replicas.map(
      ({ node, group, replica }) => `${node}/${group} ${replica.role} ${replica.term}:${replica.lastIndex}`,
    );
    const frames = `${delivered} frames, ${lost} lost, ${duplicated} repeated, ${reordered} late, ${resets} resets`;
    this.#trace.add('simulation', `${this.#scheduler.steps} steps, ${frames}; ${logs.join(', ')}`);
  }

  #check(): void {
    if (this.#stale) {
      this.#stale = false;
      this.#invariants.watcher.refresh(this.#nodes);
    }
    this.#invariants.check();
  }
}
