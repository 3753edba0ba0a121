/** A cluster below the previous release's feature level finalizes that far automatically, and serves no keys before. */
import { expect, it } from 'vitest';
import { FIRST_LEVEL, NEWEST_LEVEL } from '../../../src/shardctrl/index.ts';
import { errorOf, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { SimRedis } from '../../support/sim-redis.ts';

const [SKIPPED, PREVIOUS] = [NEWEST_LEVEL - 2, NEWEST_LEVEL - 1];
const TIMEOUT_MS = 8_000;
const ALL = ['n1', 'n2', 'n3'];

const admin = (cluster: SimCluster) => cluster.node('n1').admin;
const minLevels = (cluster: SimCluster) => [...cluster.machines.values()].map(({ minLevel }) => minLevel);

async function oldCluster(options: Partial<Parameters<typeof SimCluster.healthy>[0]> = {}): Promise<SimCluster> {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, level: SKIPPED, ...options });
  await cluster.put('n1', 'k', 'v');
  return cluster;
}

async function restart(cluster: SimCluster, ids: readonly string[], level = NEWEST_LEVEL): Promise<void> {
  for (const id of ids) cluster.kill(id);
  for (const id of ids) {
    cluster.machine(id).supportedLevel = level;
    await cluster.start(id);
  }
}

async function expectServes(cluster: SimCluster, id = 'n1'): Promise<void> {
  await cluster.until(() => cluster.node(id).admin.readiness().ready, `${id} to be ready`);
  expect(cluster.node(id).maps.level).toBe(PREVIOUS);
  expect(await cluster.value(id, 'k')).toBe('v');
  expect(await cluster.put(id, 'other', 'v')).toMatchObject({ kind: 'stored' });
}

/** Returns the id of the plan. */
async function pausePlan(cluster: SimCluster): Promise<string> {
  for (let i = 0; i < 50; i++) await cluster.put('n1', `filler${i}`, 'x'.repeat(1_000));
  const request = { shards: 3, by: 'slots', method: 'copy', max_rate_bytes: 1_024, dry_run: false } as const;
  const id = unwrap(await cluster.settle(admin(cluster).reshard(request, TIMEOUT_MS))).id!;
  unwrap(await cluster.settle(admin(cluster).pausePlan({ id }, TIMEOUT_MS)));
  return id;
}

it.each([FIRST_LEVEL, SKIPPED])('goes from level %i to that of the previous release, and no further', async (level) => {
  const cluster = await oldCluster({ level });
  await restart(cluster, ALL);
  await expectServes(cluster);
  await cluster.scheduler.runFor(5_000);
  expect(minLevels(cluster)).toEqual([PREVIOUS, PREVIOUS, PREVIOUS]);
  const status = unwrap(await cluster.settle(admin(cluster).upgrade({}, TIMEOUT_MS)));
  expect(status).toMatchObject({ state: 'ready', level: PREVIOUS });
  expect(cluster.errors).toEqual([]);
});

it('does not wait for a dead node, which catches up when it returns', async () => {
  const cluster = await oldCluster();
  cluster.kill('n3');
  await restart(cluster, ['n1', 'n2']);
  await expectServes(cluster);
  expect(minLevels(cluster)).toEqual([PREVIOUS, PREVIOUS, SKIPPED]);
  await restart(cluster, ['n3']);
  await expectServes(cluster, 'n3');
  expect(cluster.machine('n3').minLevel).toBe(PREVIOUS);
});

it('changes no directory while a shard lacks a majority, and names the missing node', async () => {
  const cluster = await oldCluster({ replicas: 2, shards: 3 });
  cluster.kill('n3');
  await restart(cluster, ['n1', 'n2']);
  await cluster.scheduler.runFor(10_000);
  expect(errorOf(await cluster.put('n1', 'k', 'lost')).detail).toMatch(/waiting for a majority of s\d; start n3 /);
  expect(minLevels(cluster)).toEqual([SKIPPED, SKIPPED, SKIPPED]);
  await restart(cluster, ['n3']);
  await expectServes(cluster);
});

it('rejects data requests and new plans until a paused plan is cancelled, and says why', async () => {
  const cluster = await oldCluster();
  const id = await pausePlan(cluster);
  cluster.kill('n3');
  await restart(cluster, ['n1', 'n2']);
  await cluster.scheduler.runFor(10_000);

  const reason = expect.stringContaining(`from ${SKIPPED} to ${PREVIOUS}: waiting for the end of plan ${id}`);
  const client = cluster.http.client({
    endpoints: ['http://n1:80'],
    timeoutMs: 500,
    direct: false,
    random: cluster.random,
  });
  for (const request of [
    () => client.put('k', 'lost'),
    () => client.get('k'),
    () => client.get('k', { consistency: 'stale' }),
    () => client.listPage({ prefix: '' }),
    () => client.txn().get('k').get('other').commit(),
    () => client.txn().put('k', 'lost').put('other', 'lost').commit(),
    () => client.admin.request('PUT /v1/admin/settings', { audit_writes: ['k'] }),
    () => client.admin.request('PUT /v1/admin/reshard/{id}/speed', { id, max_latency_ms: 20 }),
    () => client.grantLease({ ttl: '1m' }),
    () => client.admin.request('POST /v1/admin/backups', {}),
    () => client.admin.reshard({ shards: 4 }),
  ])
    await expect(cluster.settle<unknown>(request())).rejects.toMatchObject({ code: 'unavailable', message: reason });
  const watch = {
    filter: { kind: 'key', bytes: Buffer.from('k') },
    cursor: null,
    initial: false,
    encode: String,
  } as const;
  const context = { timeoutMs: TIMEOUT_MS, noForward: false, requestId: 'test' };
  expect(errorOf(await cluster.settle(cluster.node('n1').kv.watch(watch, context))).detail).toEqual(reason);
  const redis = new SimRedis(cluster).connect('n1');
  for (const command of ['get k', 'rpush l a']) expect(await redis.call(command)).toEqual({ '-': reason });
  expect(admin(cluster).readiness().checks).toContainEqual({ name: 'level', ok: false, detail: reason });
  const { findings } = await cluster.settle(client.admin.cluster({ timeoutMs: TIMEOUT_MS }));
  expect(findings).toContainEqual(expect.objectContaining({ code: 'level_too_low', message: reason }));
  expect(minLevels(cluster)).toEqual([SKIPPED, SKIPPED, SKIPPED]);

  unwrap(await cluster.settle(admin(cluster).cancelPlan({ id }, TIMEOUT_MS)));
  await expectServes(cluster);
  expect(cluster.errors).toEqual([]);
});

it('lets a resumed plan finish first', { tags: 'slow' }, async () => {
  const cluster = await oldCluster();
  const id = await pausePlan(cluster);
  await restart(cluster, ALL);
  await cluster.scheduler.runFor(5_000);
  unwrap(await cluster.settle(admin(cluster).resumePlan({ id }, TIMEOUT_MS)));
  await cluster.untilPlanEnds();
  await expectServes(cluster);
  expect(cluster.controller().plan(id)).toMatchObject({ status: 'done' });
});

it('is finalized by the first upgraded node if the previous release was never finalized', async () => {
  const cluster = await oldCluster();
  await restart(cluster, ALL, PREVIOUS);
  await cluster.untilHealthy();
  expect(cluster.node('n1').maps.level).toBe(SKIPPED);
  const follower = ALL.find((id) => id !== cluster.leaderOf(0))!;
  await restart(cluster, [follower]);
  await expectServes(cluster, follower);
  expect(minLevels(cluster)).toEqual([PREVIOUS, PREVIOUS, PREVIOUS]);
});

it('reaches the newest level if an operator finalizes meanwhile', async () => {
  const cluster = await oldCluster();
  await restart(cluster, ALL);
  await cluster.until(() => cluster.node('n1').maps.map?.targetLevel === PREVIOUS, 'the automatic finalization');
  const finalized = unwrap(await cluster.settle(admin(cluster).finalizeUpgrade({}, TIMEOUT_MS)));
  expect(finalized).toMatchObject({ state: 'finalized', level: NEWEST_LEVEL });
});
