/**
 * Follows a cluster into S3 during kills, pauses, partitions and reshards, and restores random points into new clusters.
 * `POINT_CHAOS_MINUTES=10` sets the duration. It restores a point per minute, and at least two.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { bothWays } from '../../src/kv/chaos/network/links.ts';
import { ProxyLinks } from '../../src/kv/chaos/network/proxy-links.ts';
import { SeededRandom } from '../../src/seeded-random.ts';
import { balancerForTest } from './support/balancer.ts';
import { type ReportedPoint, startFollower } from './support/follower.ts';
import { keysNamed } from './support/keys.ts';
import { LocalCluster } from './support/local-cluster.ts';
import { freePorts } from './support/ports.ts';
import { hasSeaweed, startSeaweed } from './support/seaweed.ts';
import { clusterForTest, outputOf } from './support/test-cluster.ts';

const MINUTES = Number(process.env['POINT_CHAOS_MINUTES'] ?? 1);
const TARGET = 's3://backups/prod';
const NODES = ['n1', 'n2', 'n3'];
const BANKS = ['bank0/', 'bank1/', 'bank2/'];
/** A point's time is read during its cut, from a clock that the nodes agree on only approximately. */
const CLOCK_ERROR_MS = 100;

interface Write {
  readonly key: string;
  readonly value: string;
  readonly sentMs: number;
  readonly acknowledgedMs: number;
}

async function startCluster(random: SeededRandom) {
  const ports = await freePorts(9);
  const hosts = NODES.map((_, i) => ({ peerPort: ports[i]!, proxyPort: ports[3 + i]! }));
  const links = await ProxyLinks.open(hosts, random);
  onTestFinished(() => links.close());
  for (const [i, id] of NODES.entries()) links.attach(id, i);
  const at = (i: number): string => `127.0.0.1:${ports[i]}`;
  const addresses = async () => NODES.map((_, i) => ({ peer: at(i), advertisedPeer: at(3 + i), http: at(6 + i) }));
  return { links, cluster: await clusterForTest({ nodes: 3, shards: 3, addresses }) };
}

/** Alternates between a transfer and a new key. Nothing is retried. */
async function write(url: string, bank: string, random: SeededRandom, endMs: number): Promise<Write[]> {
  const send = (method: string, path: string, body: string): Promise<boolean> =>
    fetch(url + path, { method, body, signal: AbortSignal.timeout(10_000) })
      .then((response) => response.text().then(() => response.ok))
      .catch(() => false);
  const writes: Write[] = [];
  for (let i = 1; Date.now() < endMs; i++) {
    const [from, to] = random.shuffle(keysNamed(bank, 20));
    const success = [
      { op: 'incr', key: from, by: -i },
      { op: 'incr', key: to, by: i },
    ];
    await send('POST', '/v1/txn', JSON.stringify({ success }));
    const [key, value, sentMs] = [`log/${bank}${i}`, `${i}`.padEnd(i % 10 === 0 ? 6_000 : 0), Date.now()];
    const isAcknowledged = await send('PUT', `/v1/kv/${key}`, value);
    writes.push({ key, value, sentMs, acknowledgedMs: isAcknowledged ? Date.now() : Number.POSITIVE_INFINITY });
    // Paces the load, because saturated nodes would throttle the reshards.
    await sleep(30);
  }
  return writes;
}

async function checkPoint({ created }: ReportedPoint, writes: readonly Write[], shards: number, s3: object) {
  const cluster = await LocalCluster.start({ nodes: 2, shards });
  const values = new Map<string, string>();
  try {
    expect(await outputOf(cluster, ['restore', TARGET, '--at', created], s3)).toContain(`as of ${created}`);
    for await (const { key, value } of cluster.connect().list({ prefix: '' })) values.set(String(key), String(value));
  } finally {
    await cluster.close();
  }
  for (const bank of BANKS)
    expect(keysNamed(bank, 20).reduce((sum, key) => sum + Number(values.get(key) ?? 0), 0)).toBe(0);
  const cutMs = Date.parse(created);
  const before = writes.filter(({ acknowledgedMs }) => acknowledgedMs < cutMs - CLOCK_ERROR_MS);
  expect(before.filter(({ key, value }) => values.get(key) !== value)).toEqual([]);
  expect(writes.filter(({ key, sentMs }) => sentMs > cutMs + CLOCK_ERROR_MS && values.has(key))).toEqual([]);
  // Without any clock of the cluster: no write is present that was sent after an absent one had been acknowledged.
  const absentMs = Math.min(...writes.filter(({ key }) => !values.has(key)).map((each) => each.acknowledgedMs));
  expect(writes.filter(({ key, sentMs }) => sentMs > absentMs && values.has(key))).toEqual([]);
  return before.length;
}

it('restores random points that were taken during faults', { timeout: (5 + 2 * MINUTES) * 60_000 }, async ({
  skip,
}) => {
  skip(!hasSeaweed(), 'needs weed (SeaweedFS)');
  const random = new SeededRandom(Date.now());
  const [s3, { cluster, links }] = await Promise.all([startSeaweed('backups'), startCluster(random)]);
  const { http } = await balancerForTest(cluster, 0);
  const follow = () =>
    startFollower(TARGET, { ...cluster.environment, ...s3, QUORATE_ENDPOINTS: http }, '--interval', '2s');
  const followers = [follow()];
  onTestFinished(async () => void (await followers.at(-1)!.stop()));
  await followers[0]!.next();
  const endMs = Date.now() + MINUTES * 60_000;
  const writers = BANKS.map((bank) => write(http, bank, random, endMs));
  const admin = cluster.connect();
  const counts = { faults: 0, reshards: 0 };
  for (; Date.now() < endMs; counts.faults++) {
    const killsCommand = counts.faults % 2 === 0;
    if (killsCommand) await followers.at(-1)!.stop();
    // The previous plan may still be running.
    await admin.admin.reshard({ shards: counts.reshards % 2 === 0 ? 5 : 2 }).then(
      () => counts.reshards++,
      () => {},
    );
    const node = random.pick(cluster.nodes);
    const [begin, end] = [
      [() => cluster.kill(node), () => cluster.startNode(node)],
      [() => links.set(bothWays([node.id], NODES), { cut: true }), () => links.heal()],
      [() => node.process!.kill('SIGSTOP'), () => node.process!.kill('SIGCONT')],
    ][counts.faults % 3]!;
    await begin!();
    await sleep(random.between(1_000, 6_000));
    if (killsCommand) followers.push(follow());
    await end!();
    await cluster.whenHealthy();
    await sleep(random.between(2_000, 6_000));
  }
  const writes = (await Promise.all(writers)).flat();
  await followers.at(-1)!.next();
  await followers.at(-1)!.stop();
  const { spans } = JSON.parse(await outputOf(cluster, ['backup', 'verify', TARGET, '-o', 'json'], s3));
  expect(spans).toHaveLength(1);
  await cluster.close();
  const points = random.shuffle(followers.slice(1).flatMap((follower) => follower.points));
  const checked: number[] = [];
  for (const point of points.slice(0, Math.max(2, MINUTES)))
    checked.push(await checkPoint(point, writes, 1 + (checked.length % 4), s3));
  expect(Math.min(counts.reshards, Math.max(...checked))).toBeGreaterThan(0);
  console.log({ ...counts, runs: followers.length, points: points.length, checked });
});
