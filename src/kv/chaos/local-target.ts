/** A cluster that the run starts itself, and so can break in every way. */

import type { SeededRandom } from '../../seeded-random.ts';
import { QuorateClient } from '../client/index.ts';
import { type DriverContext, MAX_COMPLETE_RUN_MS, newPrefix, type Target } from './chaos-run.ts';
import { FaultDriver } from './drivers/fault-driver.ts';
import { MEMBERSHIP_KINDS, MembershipDriver } from './drivers/membership-driver.ts';
import { RESHARD_KINDS, ReshardDriver } from './drivers/reshard-driver.ts';
import { ClusterMonitor } from './monitor/cluster-monitor.ts';
import type { Journal } from './monitor/journal.ts';
import { LogCheck } from './monitor/log-check.ts';
import { checkPlacement } from './monitor/placement-check.ts';
import { Plans } from './monitor/plans.ts';
import type { FaultContext } from './nemeses/nemesis.ts';
import type { ChaosOptions, LocalCluster } from './options.ts';
import { clusterJudgement, type Judgement } from './report/judge.ts';
import type { Untested } from './report/run-record.ts';
import type { RunPlan } from './run-plan.ts';
import { sleep } from './support/sleep.ts';
import type { Testbed } from './testbed/testbed.ts';

/** Time allowed for pending operations to finish during recovery. Generous, for slow machines. */
const END_LIMIT_MS = 60_000;
const ADMIN_TIMEOUT_MS = 5_000;
const POLL_MS = 250;
/** The rest of a run's time is enough for the other faults, and for each kind of background change. */
const AIMED_SHARE = 0.65;
const RETURN_RUSH_MS = 200;
const VERIFY_MIB_PER_S = 256;

export class LocalTarget implements Target {
  readonly description: string;
  readonly prefix: string;
  readonly endpoints: readonly string[];
  readonly testbed: Testbed;
  readonly monitor: ClusterMonitor;
  readonly planned: readonly string[];
  readonly skipped: readonly Untested[];
  readonly #options: ChaosOptions & { readonly cluster: LocalCluster };
  readonly #plan: RunPlan;
  readonly #journal: Journal;
  readonly #random: SeededRandom;
  readonly #client: QuorateClient;
  readonly #plans: Plans;
  readonly #logCheck: LogCheck;
  readonly #changeKinds: readonly string[];
  #faults: FaultDriver<FaultContext> | undefined;
  #members: MembershipDriver | undefined;

  constructor(
    options: ChaosOptions & { readonly cluster: LocalCluster },
    plan: RunPlan,
    testbed: Testbed,
    journal: Journal,
    random: SeededRandom,
  ) {
    const { cluster, background, seed } = options;
    this.#options = options;
    this.#plan = plan;
    this.#journal = journal;
    this.#random = random;
    this.testbed = testbed;
    this.prefix = newPrefix(seed);
    this.endpoints = testbed.hosts.endpoints;
    this.monitor = new ClusterMonitor(this.endpoints, journal);
    this.monitor.onView = checkPlacement(journal);
    this.#client = new QuorateClient({ endpoints: this.endpoints, timeoutMs: ADMIN_TIMEOUT_MS });
    this.#plans = new Plans(this.#client, journal);
    this.#logCheck = new LogCheck(testbed, journal);
    this.#changeKinds = background.flatMap<string>((name) => (name === 'reshard' ? RESHARD_KINDS : MEMBERSHIP_KINDS));
    this.planned = [...plan.nemeses.map(({ name }) => name), ...this.#changeKinds];
    this.skipped = plan.skipped;
    const links = plan.network === 'proxy' ? 'links through proxies' : 'a network namespace for each node';
    const disks = plan.disks === null ? '' : `, a disk (${plan.disks}) for each node`;
    this.description = `${cluster.nodes} nodes${cluster.workers > 1 ? ` of ${cluster.workers} workers` : ''}, ${cluster.shards} initial shards, ${cluster.replicas} replicas, ${links}${disks}`;
  }

  drive({ workloads, probe, signal }: DriverContext): Promise<void>[] {
    const { testbed, monitor, endpoints, prefix } = this;
    const { background, limitMs, timeMs, cluster } = this.#options;
    const contextOf = (name: string): FaultContext => ({
      ...{ testbed, monitor, endpoints, prefix, limitMs, signal },
      client: this.#client,
      workloads: this.#options.workloads.map(({ name }) => name),
      pace: workloads.pace,
      journal: this.#journal,
      random: this.#random.fork(name),
      plans: this.#plans,
      requests: workloads.aimed,
      movingKey: workloads.movingKey,
    });
    const reshard = background.includes('reshard') ? new ReshardDriver(contextOf('reshard')) : undefined;
    const reportViolation = (message: string): void => this.#journal.violation('members', message);
    const members = background.includes('members')
      ? new MembershipDriver({ ...contextOf('members'), replicas: cluster.replicas, reportViolation })
      : undefined;
    this.#members = members;
    this.#faults = new FaultDriver({
      ...{ probe, limitMs },
      nemeses: this.#plan.nemeses,
      aimedMs: AIMED_SHARE * (timeMs ?? MAX_COMPLETE_RUN_MS),
      repeats: timeMs !== null,
      context: contextOf('faults'),
      background: [reshard, members].filter((driver) => driver !== undefined),
      async reset() {
        await testbed.links.heal();
        // A node that returns with an outdated state can give a wrong response only until it has caught up.
        workloads.pace.rush(RETURN_RUSH_MS);
      },
      runExclusive: (work) => testbed.runExclusive(work),
    });
    const watching = this.#logCheck.run(signal);
    return [watching, ...[this.#faults, reshard, members].flatMap((driver) => driver?.run() ?? [])];
  }

  isComplete(): boolean {
    return this.#faults!.isComplete && this.#changeKinds.every((kind) => this.#journal.hasFinished(kind));
  }

  async settle(): Promise<void> {
    await Promise.all([this.#plans.finish(this.#journal.ended), this.#members?.finish(END_LIMIT_MS)]);
  }

  async check(isServing: boolean): Promise<Judgement> {
    const { ended } = this.#journal;
    const skipped = !isServing ? 'the cluster did not recover' : ended.aborted ? 'the run ended early' : null;
    const judgements: Judgement[] = [];
    if (this.#members !== undefined) {
      const reason =
        skipped ?? ((await this.#members.check(END_LIMIT_MS)) ? null : 'not every node reported its groups');
      judgements.push(clusterJudgement('members', this.#journal.violationsOf('members'), reason));
    }
    judgements.push(skipped === null ? await this.#compareReplicas() : clusterJudgement('replicas', [], skipped));
    this.testbed.logs.poll();
    const hasStalled = this.#journal.hasFinished('disk-stall');
    const hasRestarted = this.testbed.promises.comparisons > 0;
    for (const name of [
      'raft',
      ...(this.testbed.workers > 1 ? ['placement'] : []),
      ...(hasRestarted ? ['promises'] : []),
      ...(hasStalled ? ['syncs'] : []),
    ])
      judgements.push(clusterJudgement(name, this.#journal.violationsOf(name), null));
    this.#client.close();
    return {
      checks: judgements.flatMap(({ checks }) => checks),
      findings: judgements.flatMap(({ findings }) => findings),
    };
  }

  /** Runs `quorate verify`, which also finds a replica that has gone wrong without any client reading from it. */
  async #compareReplicas(): Promise<Judgement> {
    const [journal, { admin }] = [this.#journal, this.#client];
    journal.progress('comparing the replicas of each shard');
    let reason = 'the verification did not finish';
    let id: string | undefined;
    for (
      const endMs = journal.now() + END_LIMIT_MS + this.#options.keys;
      journal.now() < endMs && !journal.ended.aborted;
    ) {
      await sleep(POLL_MS);
      const request = id === undefined ? admin.verify({ mibPerS: VERIFY_MIB_PER_S }) : admin.verification(id);
      const view = await request.catch((error: Error) => {
        reason = error.message;
      });
      id = view?.state === 'running' ? view.id : undefined;
      if (!view || view.state === 'running') continue;
      const differences = view.shards.flatMap((shard) =>
        shard.differences.map(({ detail }) => `${shard.id}: ${detail}`),
      );
      // A verification is incomplete while a replica is being moved, so it is repeated.
      if (view.result === 'clean' || differences.length > 0) return clusterJudgement('replicas', differences, null);
      reason = 'not every replica could be read';
    }
    return clusterJudgement('replicas', [], reason);
  }
}
