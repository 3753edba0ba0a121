/** On a saturated link, Raft messages, heartbeats and small replies take priority. */
import { expect, it } from 'vitest';
import type { KvOutcome } from '../../../src/kv/node/index.ts';
import { get, put, SimCluster } from '../../support/sim-cluster.ts';
import { slowLink } from '../../support/transport/slow-link.ts';

const VALUE_BYTES = 1_000_000;

it('commits promptly while forwarded writes saturate the links', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const leader = cluster.leaderOf(1)!;
  for (const { id, transport, clock } of cluster.machines.values()) {
    if (id === leader) continue;
    slowLink(transport!, clock!, 1_250_000, [leader]);
    for (let i = 0; i < 100; i++) void cluster.send(id, put(`${id}-${i}`, 'x'.repeat(100_000)), { timeoutMs: 30_000 });
  }
  await cluster.scheduler.runFor(5_000);
  const fromMs = cluster.scheduler.nowMs;
  expect(await cluster.put(leader, 'small', 'v')).toMatchObject({ kind: 'stored' });
  expect(cluster.scheduler.nowMs - fromMs).toBeLessThan(500);
});

it('keeps the clock synced while forwarded writes saturate the links', async () => {
  const cluster = new SimCluster({ nodes: 3, shards: 1 });
  for (const machine of cluster.machines.values()) {
    // Otherwise the leader counts as slow and hands over to a node whose links have no limit, which ends the saturation.
    machine.slowMarginMs = 600_000;
    await cluster.start(machine.id);
  }
  await cluster.untilHealthy();
  const leader = cluster.leaderOf(1)!;
  const others = ['n1', 'n2', 'n3'].filter((id) => id !== leader);
  let done = false;
  const outcomes = new Set<string>();
  const write = async (by: string, key: string): Promise<void> => {
    while (!done) {
      outcomes.add((await cluster.send(by, put(key, 'x'.repeat(100_000)), { timeoutMs: 30_000 })).kind);
    }
  };
  for (const id of others) {
    const { transport, clock } = cluster.machine(id);
    slowLink(transport!, clock!, 1_250_000, [leader]);
    for (let i = 0; i < 100; i++) void write(id, `${id}-${i}`);
  }
  await cluster.scheduler.runFor(35_000);
  expect([...outcomes]).toEqual(['stored']);
  expect(cluster.leaderOf(1)).toBe(leader);
  const permanent = await cluster.put(leader, 'lasts', 'v');
  expect(permanent, JSON.stringify([permanent, leader, cluster.leaderOf(1), cluster.describe()])).toMatchObject({
    kind: 'stored',
  });
  const withTtl = await cluster.put(leader, 'brief', 'v', { ttlMs: 60_000 });
  expect(withTtl, JSON.stringify(withTtl)).toMatchObject({ kind: 'stored' });
  done = true;
});

it('serves a 1 MB read every 2.5 s over a 0.5 MB/s link', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, replicas: 2 });
  const members = cluster.node('n1').maps.membersOf(1);
  const entryNode = ['n1', 'n2', 'n3'].find((id) => !members.includes(id))!;
  const leader = cluster.leaderOf(1)!;
  expect(await cluster.execute(leader, put('k', 'x'.repeat(VALUE_BYTES)))).toMatchObject({ kind: 'stored' });
  const links = members.map((id) => {
    const { transport, clock } = cluster.machine(id);
    return slowLink(transport!, clock!, VALUE_BYTES / 2, [entryNode]);
  });
  const reads: Promise<KvOutcome>[] = [];
  const took: number[] = [];
  for (let i = 0; i < 16; i++) {
    const fromMs = cluster.scheduler.nowMs;
    const read = cluster.send(entryNode, get('k'), { timeoutMs: 10_000 });
    void read.then(() => took.push(Math.round(cluster.scheduler.nowMs - fromMs)));
    reads.push(read);
    await cluster.scheduler.runFor(2_500);
  }
  const outcomes = await cluster.settle(Promise.all(reads));
  const sent = links.reduce((sum, { sentBytes }) => sum + sentBytes[1]!, 0) / VALUE_BYTES;
  expect(
    outcomes.map(({ kind }) => kind),
    `${sent} values sent; ${took} ms`,
  ).toEqual(reads.map(() => 'found'));
  expect(sent).toBeLessThan(1.5 * reads.length);
});

it('transfers leadership to an up-to-date member on shutdown', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const leader = cluster.leaderOf(1)!;
  const [behind, transferee] = cluster
    .replica(leader, 1)
    .members.map(({ node }) => node)
    .filter((node) => node !== leader) as [string, string];
  const { transport, clock } = cluster.machine(leader);
  slowLink(transport!, clock!, 500_000, [behind]);
  for (let i = 0; i < 8; i++) await cluster.put(transferee, `k${i}`, 'x'.repeat(500_000));
  let done = false;
  const transferred = cluster.node(leader).transferLeaderships();
  void transferred.then(() => {
    done = true;
  });
  const fromMs = cluster.scheduler.nowMs;
  const write = cluster.send(transferee, put('during', 'v'));
  await cluster.until(() => ![leader, null].includes(cluster.leaderOf(1)) || done, 'a new leader');
  expect([cluster.leaderOf(1), done]).toEqual([transferee, false]);
  expect(await cluster.settle(write)).toMatchObject({ kind: 'stored' });
  expect(cluster.scheduler.nowMs - fromMs).toBeLessThan(300);
});

/** 100 Mbit/s. */
const LINK_BYTES_PER_S = 12_500_000;

it.each([40, 100])('acknowledges writes promptly behind %i large read responses', async (count) => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, replicas: 2 });
  const leader = cluster.leaderOf(1)!;
  const members = cluster.node('n1').maps.membersOf(1);
  const entryNode = ['n1', 'n2', 'n3'].find((id) => !members.includes(id))!;
  // This also caches the leader.
  await cluster.execute(entryNode, put('large', 'x'.repeat(VALUE_BYTES)));
  const { transport, clock } = cluster.machine(leader);
  slowLink(transport!, clock!, LINK_BYTES_PER_S, [entryNode]);
  for (let i = 0; i < count; i++) void cluster.send(entryNode, get('large'));
  await cluster.scheduler.runFor(50);
  const fromMs = cluster.scheduler.nowMs;
  const writes = Array.from({ length: 10 }, (_, i) => cluster.send(entryNode, put(`small-${i}`, 'v')));
  const outcomes = await cluster.settle(Promise.all(writes), 10_000);
  expect(outcomes.map(({ kind }) => kind)).toEqual(writes.map(() => 'stored'));
  expect(cluster.scheduler.nowMs - fromMs).toBeLessThan(500);
});
