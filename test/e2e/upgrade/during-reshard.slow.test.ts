/** The rolling upgrade from release 0.7.0 while it is copying or deleting rows. */
import { expect, it, type TestContext } from 'vitest';
import type { PlanView } from '../../../src/kv/client/index.ts';
import { keysNamed } from '../support/keys.ts';
import { type LocalCluster, type LocalNode, until } from '../support/local-cluster.ts';
import { sumMetric } from '../support/sum-metric.ts';
import { clusterForTest, outputOf } from '../support/test-cluster.ts';
import { buildRelease, hasHistory, NEEDS_HISTORY, RELEASES } from './previous-release.ts';
import { TIMEOUT_MS } from './procedure.ts';
import { WAIT_MS } from './traffic.ts';

const RELEASE = RELEASES['0.7.0'];
const KEYS = keysNamed('stored/', 100_000);
const OPS_PER_BATCH = 1_000;
/** The merge then takes over a minute, and outlasts the restarts. */
const SLOW_COPY_BYTES = 96 * 1024;
const valueFor = (key: string): string => key.padEnd(100, key);

const isDeleting = (cleanup: PlanView['cleanup']): boolean =>
  cleanup?.replicas.some(({ phase }) => phase === 'deleting') === true;

/** The rows that cleanup has handled since the nodes started. */
const deletedRows = (cluster: LocalCluster): Promise<number> =>
  sumMetric(cluster, 'quorate_background_rows_total\\{.*kind="cleanup".*\\}');

async function startRelease(shards: number, { skip }: Pick<TestContext, 'skip'>) {
  skip(!hasHistory(RELEASE), NEEDS_HISTORY);
  let build = await buildRelease(RELEASE);
  const cluster = await clusterForTest({ shards, launch: () => build });
  const client = cluster.connect({ timeoutMs: WAIT_MS });
  const expected = new Map(KEYS.map((key) => [key, valueFor(key)]));
  for (let at = 0; at < KEYS.length; at += OPS_PER_BATCH)
    await client.batch(KEYS.slice(at, at + OPS_PER_BATCH).map((key) => ({ op: 'put', key, value: valueFor(key) })));

  const plan = (id: string) => client.admin.request('GET /v1/admin/reshard/{id}', { id });
  const whenPlan = (id: string, what: string, holds: (view: PlanView) => boolean) =>
    until(what, 5 * WAIT_MS, async () => holds(await plan(id)));

  /** Deletes and overwrites keys all over the key space, so that a job has some behind it and some ahead. */
  async function change(round: number): Promise<void> {
    for (let at = 2 * round; at < KEYS.length; at += 1_000) {
      await Promise.all([client.delete(KEYS[at]!), client.put(KEYS[at + 1]!, 'changed')]);
      expected.delete(KEYS[at]!);
      expected.set(KEYS[at + 1]!, 'changed');
    }
  }

  async function upgrade(node: LocalNode): Promise<void> {
    await cluster.kill(node, 'SIGTERM');
    build = {};
    await cluster.whenReady(node);
    await change(cluster.nodes.indexOf(node));
  }

  async function expectIntact(): Promise<void> {
    const stored = new Map<string, string>();
    for await (const { key, value } of client.list({ prefix: 'stored/', pageSize: 1_000 }))
      stored.set(`${key}`, `${value}`);
    expect(KEYS.filter((key) => stored.get(key) !== expected.get(key))).toEqual([]);
    await outputOf(cluster, ['verify', '--watch']);
    // A replica that cannot read the other version's rows is rebuilt, which would hide the failure.
    for (const node of cluster.nodes) expect(cluster.logOf(node).match(/.*"level":[56]0,.*/g)).toBeNull();
  }

  return { cluster, client, plan, whenPlan, upgrade, expectIntact };
}

it('finishes a merge that 0.7.0 began', { timeout: TIMEOUT_MS }, async ({ skip }) => {
  const { cluster, client, plan, whenPlan, upgrade, expectIntact } = await startRelease(2, { skip });
  const { id } = await client.admin.reshard({ shards: 1, maxRateBytes: SLOW_COPY_BYTES });
  await until('the first batch to move', WAIT_MS, async () => (await client.admin.planReceipts(id)).length > 0);
  for (const node of cluster.nodes) await upgrade(node);
  expect(await plan(id)).toMatchObject({ state: 'running' });

  await whenPlan(id, 'the merge to end', ({ state }) => state === 'done');
  await expectIntact();
});

it('finishes a cleanup that 0.7.0 began', { timeout: TIMEOUT_MS }, async ({ skip }) => {
  const { cluster, client, whenPlan, upgrade, expectIntact } = await startRelease(1, { skip });
  const { id } = await client.admin.reshard({ shards: 2 });
  await whenPlan(id, 'the cleanup to begin', ({ state, cleanup }) => state === 'done' && isDeleting(cleanup));
  // Killing all nodes at once leaves no time to finish it.
  await Promise.all(cluster.nodes.map((node) => cluster.kill(node, 'SIGKILL')));
  await Promise.all(cluster.nodes.map(upgrade));
  await whenPlan(id, 'the cleanup to end', ({ cleanup }) => cleanup?.state === 'done');
  expect(await deletedRows(cluster)).toBeGreaterThan(0);
  await expectIntact();
});
