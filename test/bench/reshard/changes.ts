/** Changes the number of shards or nodes, and waits for the milestones of the change. */
import type { PlanView, QuorateClient } from '../../../src/kv/client/index.ts';
import type { LocalCluster } from '../../e2e/support/local-cluster.ts';
import { assertRunning, isFullyReplicated, waitFor } from '../support/cluster.ts';
import { print, seconds, stopwatch } from '../support/output.ts';

export interface Subject {
  readonly cluster: LocalCluster;
  readonly client: QuorateClient;
}

/** Polls a plan until `holds` is true. Throws if the plan stops. */
function whenPlan({ cluster, client }: Subject, id: string, holds: (plan: PlanView) => boolean): Promise<void> {
  return waitFor(`plan ${id}`, async () => {
    assertRunning(cluster);
    const plan = await client.admin.request('GET /v1/admin/reshard/{id}', { id });
    if (plan.state !== 'running' && plan.state !== 'done') throw new Error(`plan ${plan.state}: ${plan.reason}`);
    return holds(plan);
  });
}

/** Changes the number of shards. Returns the plan's id and the milliseconds until it was done. */
export async function reshard(
  subject: Subject,
  shards: number,
  options: { readonly fast?: boolean } = {},
): Promise<{ id: string; tookMs: number }> {
  const { client } = subject;
  const { predicted } = await client.admin.reshard({ shards, ...options, dryRun: true });
  const elapsedMs = stopwatch();
  const { id } = await client.admin.reshard({ shards, ...options });
  await whenPlan(subject, id, ({ state }) => state === 'done');
  const tookMs = elapsedMs();
  const range = `${seconds(predicted?.time_ms_min ?? 0)} to ${seconds(predicted?.time_ms_max ?? 0)}`;
  const forecast = predicted?.time_ms ? [`predicted ${seconds(predicted.time_ms)} (${range})`] : [];
  print(`plan for ${shards} ${shards === 1 ? 'shard' : 'shards'} done`, seconds(tookMs), ...forecast);
  return { id, tookMs };
}

export async function movedKeys({ client }: Subject, id: string): Promise<number> {
  return (await client.admin.planReceipts(id)).reduce((sum, { keys }) => sum + keys, 0);
}

/** Does not wait for retired shards, whose files are deleted whole once their watch history has expired. */
export async function cleanUp(subject: Subject, id: string): Promise<void> {
  const elapsedMs = stopwatch();
  await whenPlan(subject, id, ({ cleanup }) => cleanup?.state !== 'running');
  print('cleanup done', `${seconds(elapsedMs())} later`);
}

/** Whether every shard has three voters, and the nodes' numbers of replicas differ by at most one. */
async function isSpread({ cluster, client }: Subject): Promise<boolean> {
  assertRunning(cluster);
  const view = await client.admin.cluster();
  // A retired shard stays where it is until its watch history has expired.
  const owners = view.shards.filter(({ slot_count }) => slot_count > 0);
  const hosts = owners.flatMap(({ members }) => members.map(({ node }) => node));
  const counts = cluster.nodes.map(({ id }) => hosts.filter((host) => host === id).length);
  return isFullyReplicated(view) && Math.max(...counts) - Math.min(...counts) <= 1;
}

/** Starts more nodes. Returns the milliseconds until the replicas were spread over all of them. */
export async function addNodes(subject: Subject, total: number): Promise<{ tookMs: number }> {
  const { cluster } = subject;
  const elapsedMs = stopwatch();
  while (cluster.nodes.length < total) await cluster.join(`n${cluster.nodes.length + 1}`);
  await waitFor('the replicas to spread', () => isSpread(subject));
  print('replicas spread evenly', seconds(elapsedMs()));
  return { tookMs: elapsedMs() };
}
