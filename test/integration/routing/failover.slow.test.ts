/** How soon a shard serves again after its leader dies, and what it serves without a quorum. */
import { expect, it } from 'vitest';
import { errorOf, get, put, SimCluster } from '../../support/sim-cluster.ts';

const NODES = ['n1', 'n2', 'n3'];

it('accepts writes within 3 s of a leader kill, and typically within 1.5 s', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const gapsMs: number[] = [];
  for (let round = 0; round < 9; round++) {
    const leader = cluster.leaderOf(1)!;
    const other = NODES.find((id) => id !== leader)!;
    const killedMs = cluster.scheduler.nowMs;
    cluster.kill(leader);
    expect(await cluster.put(other, 'k', 'v', { idempotencyKey: `${round}` })).toMatchObject({ version: round + 1 });
    gapsMs.push(cluster.scheduler.nowMs - killedMs);
    await cluster.start(leader);
    await cluster.untilHealthy();
  }
  expect(Math.max(...gapsMs)).toBeLessThan(3_000);
  expect(gapsMs.sort((a, b) => a - b)[4]).toBeLessThan(1_500);
});

it.each(NODES)('serves only stale reads, and only for 10 s, if %s is left alone', async (id) => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const { scheduler } = cluster;
  const briefly = { timeoutMs: 500 };
  const readStale = (maxStalenessMs: number | null) =>
    cluster.execute(id, { kind: 'get', key: Buffer.from('k'), consistency: 'stale', maxStalenessMs }, briefly);
  await cluster.put(id, 'k', 'committed');
  await scheduler.runFor(200);
  const others = NODES.filter((other) => other !== id);
  for (const other of others) cluster.kill(other);
  const lostMs = scheduler.nowMs;
  const inFlight = errorOf(await cluster.execute(id, put('k', 'in flight'), briefly));

  await scheduler.runUntil(lostMs + 5_000);
  for (const request of [put('k', 'never'), get('k')])
    expect(errorOf(await cluster.settle(cluster.send(id, request, briefly), 600)).code).toBe('no_leader');
  expect(await readStale(1)).toMatchObject({ kind: 'failed' });
  await scheduler.runUntil(lostMs + 9_000);
  expect(await readStale(null)).toMatchObject({ value: Buffer.from('committed') });
  await scheduler.runUntil(lostMs + 11_000);
  expect(await readStale(null)).toMatchObject({ kind: 'failed' });

  for (const other of others) await cluster.start(other);
  const possible = inFlight.code === 'outcome_unknown' ? ['committed', 'in flight'] : ['committed'];
  // After so long an outage, requests fail at once until the returning node has connected.
  await cluster.until(() => cluster.nodes.every(({ kv }) => kv.unreachableShards().length === 0), 'a connection', 100);
  expect(possible).toContain(await cluster.value(id, 'k'));
});
