/** A cluster that the operator runs, and that may hold other data. The run changes it only as it was told to. */

import { join } from 'node:path';
import type { SeededRandom } from '../../seeded-random.ts';
import { NEWEST_LEVEL } from '../../shardctrl/index.ts';
import { withoutLogin } from '../api/text/url.ts';
import { type ClusterView, type MapView, QuorateClient } from '../client/index.ts';
import { type DriverContext, newPrefix, type Target } from './chaos-run.ts';
import { FaultDriver } from './drivers/fault-driver.ts';
import { MAX_MOVED_SLOTS, reshardAndReturn, SPLIT_WEIGHT_RATIO, transferLeaders } from './existing/changes.ts';
import { undoAll } from './existing/undo.ts';
import { UndoLog } from './existing/undo-log.ts';
import { ClusterMonitor } from './monitor/cluster-monitor.ts';
import type { Journal } from './monitor/journal.ts';
import { isOver, Plans } from './monitor/plans.ts';
import { operatorCommand } from './nemeses/operator-command.ts';
import type { ChaosOptions, Connection, ExistingCluster } from './options.ts';
import { clusterJudgement, type Judgement } from './report/judge.ts';
import type { Untested } from './report/run-record.ts';
import { InputError } from './support/input-error.ts';
import { setAccess } from './support/raw-http.ts';

type Options = ChaosOptions & { readonly cluster: ExistingCluster };

export interface InitialState {
  readonly view: ClusterView;
  readonly map: MapView;
}

/** Returns a client that refuses any cluster but the one with this id, if it is given. */
export function connect(
  { endpoints, ca, token }: Connection,
  clusterId: string | undefined,
  failFast = false,
): QuorateClient {
  for (const endpoint of endpoints) setAccess(endpoint, { ca, token });
  return new QuorateClient({ endpoints, ca, token, clusterId, failFast, direct: false });
}

/**
 * Returns the state of the cluster, without changing it.
 * @throws InputError if it is unreachable, the token may not do what the run needs, or another reshard could interfere
 */
export async function inspect({ cluster, background, seed }: Options): Promise<InitialState> {
  const client = connect(cluster, cluster.clusterId, true);
  try {
    const view = await client.admin.cluster();
    // Deleting a key that does not exist tests the permission to write. A shard that is down is no reason to refuse.
    await client.delete(`${newPrefix(seed)}permission`, { timeoutMs: 2_000 }).catch((error: { code?: string }) => {
      if (error.code === 'permission_denied') throw error;
    });
    if (background.length > 0) await client.admin.listLeases();
    const plan = background.includes('reshard') ? await client.admin.planStatus() : null;
    if (plan !== null && !isOver(plan)) throw new Error(`plan ${plan.id} is still ${plan.state}`);
    if (background.includes('reshard') && view.balance?.auto)
      throw new Error("automatic balancing could move the same slots; turn it off with 'quorate balance --auto off'");
    const { level } = await client.admin.request('GET /v1/limits', {});
    if (level < NEWEST_LEVEL - 1) throw new Error(`the workloads need a feature level above ${level}`);
    return { view, map: await client.admin.map({ waitEpoch: view.epoch }) };
  } catch (error) {
    throw new InputError(`--endpoints: ${(error as Error).message}`);
  } finally {
    client.close();
  }
}

/** Describes the changes that the operator must confirm. Returns null if there are none. */
export function describeChanges(
  { background, cluster }: Options,
  { cluster_id: id, shards, nodes }: ClusterView,
): string | null {
  const keys = shards.reduce((sum, shard) => sum + (shard.keys ?? 0), 0);
  const changes = {
    reshard: `  It will repeatedly move up to ${MAX_MOVED_SLOTS} slots of one shard, or split off ${SPLIT_WEIGHT_RATIO * 100}% of that shard, and return the slots each time.`,
    members: '  It will transfer the leaders of all shards, and return them at the end.',
  };
  if (background.length === 0) return null;
  const head = `The run will change the cluster ${id} at ${cluster.endpoints.map(withoutLogin).join(', ')} (${nodes.length} nodes, ${shards.length} shards, ${keys} keys).`;
  return [head, ...background.map((name) => changes[name])].join('\n');
}

export class ExistingTarget implements Target {
  readonly testbed = null;
  readonly description: string;
  readonly prefix: string;
  readonly endpoints: readonly string[];
  readonly monitor: ClusterMonitor;
  readonly planned: readonly string[];
  readonly #options: Options;
  readonly #journal: Journal;
  readonly #random: SeededRandom;
  readonly #client: QuorateClient;
  readonly #plans: Plans;
  readonly #log: UndoLog;

  constructor(options: Options, { view, map }: InitialState, journal: Journal, random: SeededRandom) {
    const { cluster, background, seed, out } = options;
    this.#options = options;
    this.#journal = journal;
    this.#random = random;
    this.prefix = newPrefix(seed);
    this.endpoints = cluster.endpoints;
    this.description = `the cluster ${view.cluster_id} at ${cluster.endpoints.map(withoutLogin).join(', ')}`;
    this.monitor = new ClusterMonitor(this.endpoints, journal);
    this.#client = connect(cluster, view.cluster_id);
    this.#plans = new Plans(this.#client, journal);
    const kinds = { reshard: 'reshard', members: 'members:leader' };
    this.planned = [...(cluster.commands ? ['command'] : []), ...background.map((name) => kinds[name])];
    this.#log = UndoLog.create(out, {
      cluster_id: view.cluster_id,
      endpoints: [...cluster.endpoints],
      prefix: this.prefix,
      shards: map.shards.map(({ id }) => id),
      // A transfer also makes its target the preferred leader, which is the first member in the map.
      leaders: background.includes('members')
        ? Object.fromEntries(map.shards.map(({ id, members }) => [id, members[0]!]))
        : {},
      displaced: null,
      fault: null,
    });
  }

  get skipped(): Untested[] {
    const hasCommands = this.#options.cluster.commands !== null;
    const reason = hasCommands
      ? 'every node stayed healthy, so check that the command of --fault has an effect'
      : 'none was injected; cause them yourself during the run, or use --fault and --heal';
    return [
      ...(hasCommands && this.monitor.hasSeenFailure ? [] : [{ name: 'failures of nodes', reason }]),
      { name: 'redis', reason: 'this workload flushes databases, so it runs only on a local cluster' },
    ];
  }

  drive({ workloads: { movingKey }, probe, signal }: DriverContext): Promise<void>[] {
    const { monitor, endpoints } = this;
    const { cluster, background, limitMs, out } = this.#options;
    const [journal, log] = [this.#journal, this.#log];
    const contextOf = (name: string) => ({
      ...{ monitor, endpoints, journal, signal, log, movingKey },
      random: this.#random.fork(name),
      client: this.#client,
      plans: this.#plans,
    });
    const { commands } = cluster;
    const onActive = (node: string | null): void =>
      log.update({ fault: node === null ? null : { node, heal: commands!.heal } });
    const nemeses = commands ? [operatorCommand(commands, join(out, 'commands.log'), onActive)] : [];
    const reportViolation = (message: string): void => journal.violation('members', message);
    return [
      new FaultDriver({
        nemeses,
        probe,
        limitMs,
        context: contextOf('faults'),
        background: [],
        aimedMs: 0,
        repeats: true,
        runExclusive: (work) => work(),
      }).run(),
      ...(background.includes('reshard') ? [reshardAndReturn(contextOf('reshard'))] : []),
      ...(background.includes('members')
        ? [transferLeaders({ endpoints: () => endpoints, monitor, journal, reportViolation }, contextOf('members'))]
        : []),
    ];
  }

  /** A run on an existing cluster always has a duration. */
  isComplete(): boolean {
    return false;
  }

  async settle(): Promise<void> {
    if (this.#plans.isRunning) await this.#plans.finish(this.#journal.ended);
  }

  async check(): Promise<Judgement> {
    if (!this.#options.background.includes('members')) return { checks: [], findings: [] };
    const reason = this.#journal.hasFinished('members:leader') ? null : 'no leader transfer was attempted';
    return clusterJudgement('members', this.#journal.violationsOf('members'), reason);
  }

  async cleanUp(): Promise<void> {
    this.#journal.progress(`deleting the keys with the prefix ${this.prefix}, and undoing all changes`);
    const failures = await undoAll(this.#client, this.#plans, this.#log).finally(() => this.#client.close());
    for (const failure of failures)
      this.#journal.stall(`${failure}; to try again, run: quorate chaos cleanup ${this.#options.out}`);
  }
}
