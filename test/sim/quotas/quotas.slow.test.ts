/**
 * One client writes under a quota at full speed, and another beside it, while shards split and merge and nodes fail.
 * The quota is raised in steps, so that it is reached during every kind of fault. `QUOTA_SEEDS=101-300` sets the seeds.
 */
import { expect, it, onTestFinished, vi } from 'vitest';
import { QuotaCounts } from '../../../src/kv/storage/store/state/quota-counts.ts';
import { TappedClient } from '../../integration/client/tapped-client.ts';
import { listedBytes, outcomeOf } from '../../integration/space/helpers.ts';
import { SimCluster } from '../../support/sim-cluster.ts';

const [FIRST, LAST] = (process.env['QUOTA_SEEDS'] ?? '1-3').split('-').map(Number) as [number, number];
const NODES = ['n1', 'n2', 'n3'];
const STORED_KEYS = 400;
const VALUE_BYTES = 1_000;
const WRITE_MS = 50;
/** Of the hog's four kinds of write, one adds a value, one adds two, and the others add about nothing. */
const BYTES_PER_S = ((3 / 4) * VALUE_BYTES * 1_000) / WRITE_MS;
const MAX_EXCESS_BYTES = 5 * BYTES_PER_S;

/** Makes a replica take half a minute to count its keys, as a large one would. */
function slowDownScans(sleep: (delayMs: number) => Promise<void>): void {
  const { scan } = QuotaCounts.prototype;
  const spy = vi.spyOn(QuotaCounts.prototype, 'scan').mockImplementation(async function (
    this: QuotaCounts,
    rows,
    step,
  ) {
    const work = await scan.call(this, rows, { ...step, rows: 5 });
    await sleep(800);
    return work;
  });
  onTestFinished(() => spy.mockRestore());
}

async function simulate(cluster: SimCluster): Promise<void> {
  const random = cluster.random.fork('quotas');
  const sleep = (delayMs: number) => new Promise<void>((resolve) => cluster.scheduler.after(delayMs, resolve));
  const connect = () => new TappedClient(cluster, { timeoutMs: 30_000 }).client;
  const [hog, neighbour, operator] = [connect(), connect(), connect()];
  const value = (bytes = VALUE_BYTES) => Buffer.alloc(bytes);
  await hog.batch(Array.from({ length: STORED_KEYS }, (_, i) => ({ op: 'put', key: `hog/${i}`, value: value() })));
  let limitBytes = await listedBytes(operator, 'hog/');
  await operator.admin.setQuota('hog/', limitBytes);
  await operator.admin.setQuota('neighbour/', 2 ** 30);
  slowDownScans(sleep);

  let [isWriting, refusals, next] = [true, 0, STORED_KEYS];
  const refusedKeys: string[] = [];
  async function writeHog(): Promise<void> {
    const [old, first, second] = [`hog/${random.int(0, next - 1)}`, `hog/${next++}`, `hog/${next++}`];
    const write = random.pick([
      () => hog.put(first, value()),
      () => hog.txn().put(first, value()).put(second, value()).commit(),
      () => hog.txn().delete(old).put(first, value()).put(second, value(10)).commit(),
      () => hog.put(old, value(random.int(0, VALUE_BYTES))),
    ]);
    const outcome = await outcomeOf(write());
    if (outcome !== 'quota_exceeded') return;
    refusals++;
    // A later write may use any key up to `next`, so only a key that no other write names shows what was applied.
    const probe = `hog/refused/${first}`;
    if (refusals % 20 === 0 && (await outcomeOf(hog.put(probe, value()))) === 'quota_exceeded') refusedKeys.push(probe);
  }
  const outcomes = new Set<string>();
  const loop = async (write: () => Promise<unknown>): Promise<void> => {
    while (isWriting) await Promise.all([write(), sleep(WRITE_MS)]);
  };
  const writers = [
    loop(writeHog),
    loop(async () => {
      outcomes.add(await outcomeOf(neighbour.put(`neighbour/${random.int(0, 50)}`, 'v')));
      await sleep(200);
    }),
  ];

  async function failOver(): Promise<void> {
    const [node, isKill] = [random.pick(NODES), random.chance(0.5)];
    if (isKill) cluster.kill(node, random.pick(['kill', 'power-cut'] as const));
    else cluster.isolate(node);
    await sleep(random.between(2_000, 6_000));
    if (isKill) await cluster.boot(node);
    else cluster.heal();
  }

  for (const shards of [4, random.pick([1, 3])]) {
    limitBytes = Math.max(limitBytes, await listedBytes(operator, 'hog/')) + random.int(0, BYTES_PER_S);
    await operator.admin.setQuota('hog/', limitBytes);
    const { id } = await operator.admin.reshard({ shards });
    await sleep(random.between(0, 3_000));
    await failOver();
    await sleep(12_000);
    while ((await operator.admin.request('GET /v1/admin/reshard/{id}', { id: id! })).state !== 'done') await sleep(500);
    const excess = (await listedBytes(operator, 'hog/')) - limitBytes;
    expect(excess, 'the quota is exceeded by more than five seconds of writes').toBeLessThan(MAX_EXCESS_BYTES);
    expect(excess, 'writes are refused far below the quota').toBeGreaterThan(-BYTES_PER_S);
  }
  isWriting = false;
  await Promise.all(writers);
  expect([...outcomes]).toEqual(['ok']);
  expect(refusedKeys.length).toBeGreaterThan(0);
  for (const key of refusedKeys) expect(await operator.get(key), 'a refused write was applied').toBeNull();

  await sleep(120_000);
  const stored = [await listedBytes(operator, 'hog/'), await listedBytes(operator, 'neighbour/')];
  for (const { quotaUsage } of cluster.nodes)
    expect(
      quotaUsage.quotas.map(({ ledger }) => ledger.usedBytes),
      'the count differs from the stored keys',
    ).toEqual(stored);
}

it.each(Array.from({ length: LAST - FIRST + 1 }, (_, i) => FIRST + i))(
  'keeps a writer within its quota, with seed %i',
  async (seed) => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, seed });
    await cluster.settle(simulate(cluster), 600_000);
  },
);
