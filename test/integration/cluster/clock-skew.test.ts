/** A simulated cluster with wrong wall clocks. */
import { describe, expect, it } from 'vitest';
import { keyRecord } from '../../kv/tools/backup/sample-backup.ts';
import { backupOf, Destination } from '../../sim/restore/destination.ts';
import { get, put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { addressOf } from '../../support/sim-machine.ts';

const HOUR_MS = 3_600_000;
const YEAR_MS = 8_760 * HOUR_MS;
const KEYS = Array.from({ length: 9 }, (_, i) => `k${i}`);

/** Writes keys with a TTL of 10 s to all shards, runs `meanwhile`, and checks that they expire on time. */
async function expectTimelyExpiry(cluster: SimCluster, meanwhile: () => unknown = () => undefined): Promise<void> {
  const { scheduler } = cluster;
  await cluster.put('n2', 'wait', 'until the clocks are synced', { ttlMs: 1 });
  const startMs = scheduler.nowMs;
  const stored = await cluster.settle(
    Promise.all(KEYS.map((key) => cluster.send('n2', put(key, 'v', { ttlMs: 10_000 })))),
  );
  const endMs = scheduler.nowMs;
  expect(stored.map(({ kind }) => kind)).toEqual(KEYS.map(() => 'stored'));
  await meanwhile();
  await scheduler.runFor(startMs + 9_700 - scheduler.nowMs);
  for (const key of KEYS) expect([key, await cluster.value('n2', key)]).toEqual([key, 'v']);
  await scheduler.runFor(endMs + 11_000 - scheduler.nowMs);
  for (const key of KEYS) expect([key, await cluster.value('n2', key)]).toEqual([key, null]);
}

async function startWith(errorsMs: readonly number[], cluster = new SimCluster({ nodes: 3, shards: 3 })) {
  for (const [i, errorMs] of errorsMs.entries()) {
    cluster.machine(`n${i + 1}`).wallOffsetMs = errorMs;
    await cluster.start(`n${i + 1}`);
  }
  await cluster.untilHealthy();
  return cluster;
}

function jumpAll(cluster: SimCluster, byMs: number): void {
  for (const { clock } of cluster.machines.values()) clock!.jumpWall(byMs);
}

describe.each([60_000, -60_000, YEAR_MS, -YEAR_MS])('with clocks off by %i ms, keys expire on time', (errorMs) => {
  it('if one is wrong while another node leaves and returns', { tags: 'slow' }, async () => {
    const cluster = await startWith([errorMs, 0, 0]);
    cluster.kill('n3');
    await cluster.scheduler.runFor(65_000);
    await expectTimelyExpiry(cluster, () => cluster.start('n3'));
  });

  it('if one is wrong after a restart of all nodes, and the third node is late', { tags: 'slow' }, async () => {
    const cluster = await startWith([0, 0, 0]);
    for (const id of cluster.machines.keys()) cluster.kill(id);
    await cluster.scheduler.runFor(65_000);
    await startWith([errorMs, 0], cluster);
    await expectTimelyExpiry(cluster, () => cluster.start('n3'));
  });

  it('if the wrong one belongs to a node with most of the workers', { tags: 'slow' }, async () => {
    const cluster = await startWith([0, 0, 0]);
    const workers = ['n1', 'n1@2', 'n1@3', 'n1@4'];
    for (const id of workers.slice(1)) cluster.add(id, [addressOf('n1')]);
    cluster.kill('n1');
    for (const id of workers) {
      Object.assign(cluster.machine(id), { workers: workers.length, wallOffsetMs: errorMs });
      await cluster.start(id);
    }
    await cluster.untilHealthy();
    await cluster.scheduler.runFor(65_000);
    await expectTimelyExpiry(cluster);
    const { findings } = unwrap(await cluster.settle(cluster.node('n2').admin.cluster({}, 5_000)));
    expect(JSON.stringify(findings.filter(({ code }) => code === 'clock_offset')).match(/\bn\d[@\d]*/g)).toSatisfy(
      (names: string[]) => names.every((name) => name === 'n1'),
    );
  });

  it('during and after a jump of all of them', { tags: 'slow' }, async () => {
    const cluster = await startWith([0, 0, 0]);
    await expectTimelyExpiry(cluster, () => jumpAll(cluster, errorMs));
    await expectTimelyExpiry(cluster, () => jumpAll(cluster, -errorMs));
    expect(cluster.errors).toEqual([]);
  });

  it('if all start wrong and are corrected', { tags: 'slow' }, async () => {
    const cluster = await startWith([errorMs, errorMs, errorMs]);
    await expectTimelyExpiry(cluster, () => jumpAll(cluster, -errorMs));
    await expectTimelyExpiry(cluster);
  });
});

it('counts the downtime of the whole cluster', { tags: 'slow' }, async () => {
  const cluster = await startWith([-HOUR_MS, 0, 0]);
  await cluster.put('n1', 'k', 'v', { ttlMs: 600_000 });
  for (const id of cluster.machines.keys()) cluster.kill(id);
  await cluster.scheduler.runFor(500_000);
  await startWith([-HOUR_MS, 0, 0], cluster);
  expect(await cluster.execute('n1', get('k'))).toMatchObject({ expiresInMs: expect.closeTo(97_000, -4) });
});

it.each([YEAR_MS, -YEAR_MS])(
  'restores TTLs into a cluster whose time is off by %i ms',
  { tags: 'slow' },
  async (byMs) => {
    const destination = await Destination.start();
    const { cluster, client } = destination;
    jumpAll(cluster, byMs);
    await cluster.scheduler.runFor(35_000);
    const clock = cluster.machine('n1').clock!;
    const backup = await backupOf([
      keyRecord('k', clock.wallMs() + 600_000),
      keyRecord('past', clock.wallMs() - 1_000),
    ]);
    const expected = { expiresInMs: expect.closeTo(598_000, -4) };
    await destination.restore(backup);
    expect(await cluster.execute('n1', get('k'))).toMatchObject(expected);
    expect(await cluster.value('n1', 'past')).toBeNull();
    expect(await destination.restorePrefix(backup, '')).toMatchObject({ restored: 0, unchanged: 1, expired: 1 });
    await cluster.settle(client.delete('k'));
    expect(await destination.restorePrefix(backup, '')).toMatchObject({ restored: 1, kept: 0, expired: 1 });
    expect(await cluster.execute('n1', get('k'))).toMatchObject(expected);
  },
);

it('keeps a token that seems to have expired while all clocks are ahead', { tags: 'slow' }, async () => {
  const { cluster, client } = await Destination.start();
  await cluster.settle(client.admin.createToken({ name: 'early', roles: ['admin'], ttl: '90d' }));
  jumpAll(cluster, YEAR_MS);
  await cluster.scheduler.runFor(35_000);
  await cluster.settle(client.admin.createToken({ name: 'late', roles: ['admin'] }));
  jumpAll(cluster, -YEAR_MS);
  await cluster.scheduler.runFor(5_000);
  expect((await cluster.settle(client.admin.request('GET /v1/admin/tokens', {}))).tokens).toHaveLength(2);
});

it('records a backup after one that was dated by wrong clocks', { tags: 'slow' }, async () => {
  const { cluster, client } = await Destination.start();
  for (const byMs of [YEAR_MS, -YEAR_MS]) {
    jumpAll(cluster, byMs);
    await cluster.scheduler.runFor(35_000);
    const { time: created } = await cluster.settle(client.admin.request('GET /v1/time', {}));
    await cluster.settle(client.admin.request('PUT /v1/admin/last-backup', { created, keys: 1, bytes: 1 }));
    expect(cluster.controller().lastBackup()!.createdMs).toBeCloseTo(cluster.machine('n1').clock!.wallMs(), -3);
  }
});

it('deletes a key of an idle shard within a second', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  await cluster.execute('n1', put('k', 'v', { ttlMs: 5_000 }));
  await cluster.scheduler.runFor(4_900);
  expect(cluster.shard(1).servedTotals().keys).toBe(1);
  await cluster.scheduler.runFor(1_100);
  for (const node of cluster.nodes) {
    expect((node.host.get(1)!.machine as ReturnType<SimCluster['shard']>).servedTotals().keys).toBe(0);
  }
});

it('restores the preferred leader after all clocks are set back', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
  await cluster.scheduler.runFor(30_000);
  const first = cluster.controller().map()!.shards[0]!.members[0]!.node;
  await cluster.until(() => cluster.leaderOf(1) === first, 'the preferred leader');
  for (const { clock } of cluster.machines.values()) clock!.jumpWall(-HOUR_MS);
  const other = ['n1', 'n2', 'n3'].find((id) => id !== first)!;
  await cluster.chooseLeader(1, other);
  await cluster.until(() => cluster.leaderOf(1) === first, 'the leadership to come back', 180_000);
});
