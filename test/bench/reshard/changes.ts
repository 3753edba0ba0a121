/** Times a change of the number of shards or nodes, and the latency that clients see meanwhile. */
import type { PlanView, QuorateClient } from '../../../src/kv/client/index.js';
import type { LocalCluster } from '../../e2e/support/local-cluster.js';
import { assertRunning, isFullyReplicated, waitFor } from '../support/cluster.js';
import type { Load, LoadResult } from '../support/http-load.js';
import { figure, print, printLoad, seconds, stopwatch, times } from '../support/output.js';

/** A cluster under scheduled load. */
export interface Subject {
  readonly cluster: LocalCluster;
  readonly client: QuorateClient;
  readonly load: Load;
  /** Measures the load while nothing changes. */
  readonly atRest: () => Promise<LoadResult>;
}

function printLatency(label: string, during: LoadResult, rest: LoadResult): void {
  printLoad(label, during);
  print('', `p99 ${times(during.p99Ms / rest.p99Ms)} that at rest`);
}

function slotCount(ranges: string): number {
  const bounds = [...ranges.matchAll(/(\d+)(?:-(\d+))?/g)];
  return bounds.reduce((count, [, first, last = first]) => count + Number(last) - Number(first) + 1, 0);
}

/** Returns the plan's status, and throws if it has stopped. */
async function statusOf({ cluster, client }: Subject, id: string): Promise<PlanView> {
  assertRunning(cluster);
  const plan = await client.request('GET /v1/admin/reshard/{id}', { id });
  if (plan.state !== 'running' && plan.state !== 'done') throw new Error(`plan ${plan.state}: ${plan.reason}`);
  return plan;
}

/** Observes what clients observe, so that it means the same for every build. */
async function whenServing(subject: Subject, { id, shares }: PlanView): Promise<void> {
  await waitFor('the new owners', async () => {
    await statusOf(subject, id);
    const { shards } = await subject.client.map();
    return shards.every((shard) => slotCount(shard.slots) === (shares?.[shard.id] ?? 0));
  });
  // A list needs a response from the leader of every shard.
  await subject.client.listPage({ limit: 1 });
}

/** Builds that report no cleanup finish it before the plan is done. */
const isReclaimed = ({ cleanup }: PlanView): boolean => cleanup?.state !== 'running';

/** Changes the number of shards. Returns the milliseconds until all slots were served by their new owners. */
export async function reshard(subject: Subject, shards: number): Promise<number> {
  const { client, load } = subject;
  const rest = await subject.atRest();
  const { predicted, retired_shards: retired = [] } = await client.reshard({ shards, dryRun: true });
  const elapsedMs = stopwatch();
  const reached = (milestone: string): number => {
    print(milestone, seconds(elapsedMs()));
    return elapsedMs();
  };
  const plan = client.reshard({ shards });
  const whenPlan = async (milestone: string, holds: (status: PlanView) => boolean): Promise<number> => {
    await waitFor(milestone, async () => holds(await statusOf(subject, (await plan).id)));
    return reached(milestone);
  };
  const serving = plan.then((started) => whenServing(subject, started)).then(() => reached('served by the new owners'));
  const done = serving.then(() => whenPlan('plan done', ({ state }) => state === 'done'));
  // A retired shard is deleted only once its watch history has expired.
  const reclaimed = retired.length > 0 ? null : done.then(() => whenPlan('space reclaimed', isReclaimed));
  const [untilDone, untilReclaimed] = await Promise.all([load.measure(done), reclaimed && load.measure(reclaimed)]);

  const predictedMs = predicted?.time_ms;
  if (predictedMs) print('predicted', seconds(predictedMs), `${times(predictedMs / (await done))} the time until done`);
  else print('predicted', `nothing: ${predicted?.from}`);
  const pausesMs = (await client.planReceipts((await plan).id)).map((receipt) => receipt.pause_ms ?? 0);
  print('cutovers', String(pausesMs.length), `longest pause ${figure(Math.max(...pausesMs))} ms`);
  printLatency('clients until done', untilDone, rest);
  if (untilReclaimed) printLatency('clients until reclaimed', untilReclaimed, rest);
  return serving;
}

/** Whether every shard has three voters, and the nodes' numbers of replicas differ by at most one. */
async function isSpread({ cluster, client }: Subject): Promise<boolean> {
  assertRunning(cluster);
  const view = await client.cluster();
  const hosts = view.shards.flatMap(({ members }) => members.map(({ node }) => node));
  const counts = cluster.nodes.map(({ id }) => hosts.filter((host) => host === id).length);
  return isFullyReplicated(view) && Math.max(...counts) - Math.min(...counts) <= 1;
}

/** Starts more nodes. Returns the milliseconds until the replicas were spread over all of them. */
export async function addNodes(subject: Subject, total: number): Promise<number> {
  const { cluster, load } = subject;
  const rest = await subject.atRest();
  const elapsedMs = stopwatch();
  const grow = async (): Promise<number> => {
    while (cluster.nodes.length < total) await cluster.join(`n${cluster.nodes.length + 1}`);
    await waitFor('the replicas to spread', () => isSpread(subject));
    print('replicas spread evenly', seconds(elapsedMs()));
    return elapsedMs();
  };
  const spread = grow();
  printLatency('clients meanwhile', await load.measure(spread), rest);
  return spread;
}
