/** Snapshot reads of keys that are written all the time. Neither readers nor writers may starve. */
import { expect, it } from 'vitest';
import { put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { keyOn, readAll, send, transfer } from '../txn/helpers.ts';
import { beforeConfirm, keepRunning, list, sleep } from './helpers.ts';

const times = <T>(length: number, make: (i: number) => T): T[] => Array.from({ length }, (_, i) => make(i));
const sum = (items: readonly { value?: string | undefined }[]) =>
  items.reduce((all, { value }) => all + Number(value ?? 0), 0);
const barrierReads = (cluster: SimCluster, kind: 'list' | 'txn') => cluster.node('n1').snapshots.reads[kind].held;

async function setUp(): Promise<SimCluster> {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
  cluster.network.setFaults({ delayMinMs: 2, delayMaxMs: 4 });
  return cluster;
}

const writer =
  (cluster: SimCluster, key: () => string, ttlMs = 0) =>
  async () =>
    expect(await cluster.send('n2', put(key(), '0', { ttlMs }))).toMatchObject({ kind: 'stored' });

const auditors = (cluster: SimCluster, accounts: readonly string[], prefix = 'k/') => [
  async () => {
    const { status, items, cursor } = await list(cluster, `prefix=${prefix}&limit=1000`);
    expect([status, cursor, sum(items)]).toEqual([200, undefined, 0]);
  },
  async () => {
    const { status, results } = await send(cluster, readAll(accounts));
    expect([status, sum(results)]).toEqual([200, 0]);
  },
];

it('serves overlapping readers and single writes, and does not delay other keys', async () => {
  const cluster = await setUp();
  // The first write to a new cluster waits until its shard has logged the feature level and claimed its slots.
  await cluster.put('n2', 'other', '0');
  const keys = times(9, (i) => keyOn(cluster, 1 + (i % 3), `k/${i}`));
  const writers = keepRunning(
    cluster,
    keys.map((key) => writer(cluster, () => key)),
  );
  const others = keepRunning(cluster, [writer(cluster, () => 'other')]);
  const readers = keepRunning(cluster, times(3, () => auditors(cluster, keys)).flat());
  await cluster.scheduler.runFor(2_000);
  const [read, written, other] = [await readers(), await writers(), await others()];
  expect(Math.min(barrierReads(cluster, 'list'), barrierReads(cluster, 'txn'))).toBeGreaterThan(0);
  // A read with a write barrier takes at least four rounds of about 45 ms.
  expect(Math.min(read.fewest, written.fewest)).toBeGreaterThan(5);
  expect(Math.max(read.slowestMs, written.slowestMs)).toBeLessThan(1_000);
  expect(other.slowestMs).toBeLessThan(40);
});

// With a home outside the range, only the prepares of a transaction touch it. Delaying those would deadlock.
it.each(['inside', 'outside'])('does not deadlock with transactions whose home key is %s the range', async (where) => {
  const cluster = await setUp();
  const accounts = times(8, (i) => keyOn(cluster, 2 + (i % 2), `k/${i}`));
  const transfers = times(4, (i) => async () => {
    const { success } = transfer(accounts[2 * i]!, accounts[2 * i + 1]!);
    if (where === 'outside') success.push({ op: 'incr', key: keyOn(cluster, 1, `a${i}`) });
    expect((await send(cluster, { success }, { node: 'n3' })).status).toBe(200);
  });
  const [writers, readers] = [keepRunning(cluster, transfers), keepRunning(cluster, auditors(cluster, accounts))];
  await cluster.scheduler.runFor(3_000);
  const [read, written] = [await readers(), await writers()];
  expect(barrierReads(cluster, 'list')).toBeGreaterThan(0);
  // A deadlock would last until a wait for a lock times out, after 500 ms.
  expect(Math.max(read.slowestMs, written.slowestMs)).toBeLessThan(500);
});

it('reads whole pages of accounts for which many transactions queue', async () => {
  const cluster = await setUp();
  const accounts = times(6, (i) => keyOn(cluster, 1 + (i % 3), `k/${i}`));
  const transfers = times(24, () => async () => {
    const [from, to] = cluster.random.shuffle(accounts);
    expect((await send(cluster, transfer(from!, to!), { node: 'n3' })).status).toBe(200);
  });
  const [writers, readers] = [keepRunning(cluster, transfers), keepRunning(cluster, auditors(cluster, accounts))];
  await cluster.scheduler.runFor(6_000);
  expect((await readers()).fewest).toBeGreaterThan(2);
  expect((await writers()).fewest).toBeGreaterThan(2);
});

it('reads a range whose keys expire all the time, and delays no writes for that', async () => {
  const cluster = await setUp();
  await cluster.settle(Promise.all(times(900, (i) => cluster.send('n1', put(`k/${i}`, '0', { ttlMs: 500 + 2 * i })))));
  const writers = keepRunning(
    cluster,
    times(9, (i) => writer(cluster, () => keyOn(cluster, 1 + (i % 3), `other${i}`))),
  );
  const readers = keepRunning(
    cluster,
    auditors(
      cluster,
      times(900, (i) => `k/${i}`),
    ),
  );
  await cluster.scheduler.runFor(2_000);
  expect((await readers()).slowestMs).toBeLessThan(600);
  expect((await writers()).slowestMs).toBeLessThan(50);
  expect(cluster.node('n1').snapshots.conflicts.expired).toBeGreaterThan(0);
  expect([barrierReads(cluster, 'list'), barrierReads(cluster, 'txn')]).toEqual([0, 0]);
});

it('lists all keys under writes during a reshard', async () => {
  const cluster = await setUp();
  const writers = keepRunning(
    cluster,
    times(6, () => writer(cluster, () => `k/${cluster.random.int(0, 99)}`)),
  );
  const readers = keepRunning(
    cluster,
    auditors(
      cluster,
      times(20, (i) => `k/${i}`),
      '',
    ),
  );
  unwrap(await cluster.settle(cluster.node('n1').admin.reshard({ shards: 2, dry_run: false }, 8_000)));
  await cluster.untilPlanEnds();
  expect((await readers()).slowestMs).toBeLessThan(1_500);
  expect((await writers()).slowestMs).toBeLessThan(1_000);
});

it('lets writes continue when a reader that delays them stalls', async () => {
  const cluster = await setUp();
  const writers = keepRunning(
    cluster,
    times(6, (i) => writer(cluster, () => `k/${i}`)),
  );
  let hasStalled = false;
  beforeConfirm(async () => {
    if (hasStalled || cluster.nodes.every(({ snapshots }) => snapshots.options.heldWrites.isIdle)) return;
    hasStalled = true;
    await sleep(cluster, 3_000);
  }, 100);
  await cluster.scheduler.runFor(100);
  expect([(await cluster.settle(list(cluster, 'prefix=k/'))).status, hasStalled]).toEqual([200, true]);
  expect((await writers()).slowestMs).toBeLessThan(400);
});

it('lists a range with transactions and single writes on a slow network', async () => {
  const cluster = await setUp();
  cluster.network.setFaults({ delayMinMs: 20, delayMaxMs: 40 });
  const accounts = times(6, (i) => keyOn(cluster, 1 + (i % 3), `k/account${i}`));
  const transfers = times(4, () => async () => {
    const [from, to] = cluster.random.shuffle(accounts);
    expect((await send(cluster, transfer(from!, to!), { node: 'n3', timeout: '20s' })).status).toBe(200);
  });
  const writers = keepRunning(cluster, [...transfers, ...times(6, (i) => writer(cluster, () => `k/${i}`))]);
  const readers = keepRunning(cluster, times(2, () => auditors(cluster, accounts)).flat());
  await cluster.scheduler.runFor(15_000);
  expect((await readers()).fewest).toBeGreaterThan(2);
  expect((await writers()).fewest).toBeGreaterThan(2);
});
