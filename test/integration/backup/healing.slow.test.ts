/** How a continuous backup notices corrupt files, and tells them from failures of the storage. */
import { describe, expect, it, vi } from 'vitest';
import { StorageError } from '../../../src/kv/tools/backup/archive/target.ts';
import { MemoryTarget } from '../../kv/tools/backup/memory-target.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { setUp } from './follow-helpers.ts';
import { Gate } from './gates.ts';

const CHANGES = /-changes-/;

/** Writes a chain with every kind of file. */
async function withChain(secret: Buffer | null = null) {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const backup = await setUp(cluster, new MemoryTarget(), secret);
  const { client, storage, once } = backup;
  await cluster.settle(client.grantLease({ ttlMs: 600_000 }));
  for (const value of 'abc') {
    await cluster.put('n1', 'k', value);
    await once();
  }
  const pathOf = (pattern: RegExp): string => [...storage.files.keys()].find((name) => pattern.test(name))!;
  const flip = (path: string) =>
    storage.files.set(path, Buffer.from(storage.files.get(path)!.map((byte, i) => (i === 20 ? byte ^ 1 : byte))));
  /** `intercept` runs before each read, and may replace its result. */
  const onRead = (intercept: (name: string) => Promise<Buffer | null | undefined>) =>
    vi.spyOn(storage, 'get').mockImplementation(async (name) => {
      const bytes = await intercept(name);
      return bytes === undefined ? (storage.files.get(name) ?? null) : bytes;
    });
  const status = () => cluster.settle(client.admin.request('GET /v1/cluster', {}));
  return { ...backup, pathOf, flip, onRead, status };
}

describe.each([
  ['between runs', null],
  ['during a run', Buffer.alloc(32, 1)],
])('%s', (when, secret) => {
  const files = ['-s1-', 'manifest', '-none-', '-2.json', '-changes-', '-leases-', 'newest'];
  const cases = files.flatMap((file) => ['flipped', 'truncated', 'missing'].map((how) => [file, how] as const));
  // Without its newest point, a chain is only shorter.
  it.each(cases.slice(0, -1))('names a %s file that is %s, and starts a new base', async (file, how) => {
    const { cluster, storage, points, logs, follow, next, values, pathOf, flip, status } = await withChain(secret);
    if (when === 'during a run') await Promise.all([follow(), next()]);
    const path = pathOf(new RegExp(file === 'newest' ? points.at(-1)!.name : file));
    if (how === 'flipped') flip(path);
    else if (how === 'missing') storage.files.delete(path);
    else storage.files.set(path, storage.files.get(path)!.subarray(0, 10));
    if (when === 'between runs') follow();
    else await cluster.scheduler.runFor(16_000);
    expect(await values(await next())).toMatchObject({ k: 'c' });
    expect(logs.filter((line) => line.includes('points are corrupt'))).toEqual([
      expect.stringContaining(path.split('/')[2]!),
    ]);
    expect((await status()).backup_corruption).toMatchObject({ healed: true });
  });
});

it('withdraws the corrupt points from the status and the spans until the new base is complete', async () => {
  const { cluster, points, follow, next, find, pathOf, flip, status } = await withChain();
  const { kill } = follow();
  await cluster.scheduler.runFor(500);
  kill();
  expect((await status()).last_restore_point).toMatchObject({ created: points.at(-1)!.created });
  const { created } = points[points.findIndex(({ id }) => pathOf(CHANGES).includes(id)) - 1]!;
  flip(pathOf(CHANGES));
  const gate = new Gate();
  follow({ beforeChange: (name) => name.startsWith('bases/') && gate.pass() });
  await cluster.scheduler.runFor(5_000);
  expect(await status()).toMatchObject({
    last_restore_point: { created },
    last_backup: { created },
    findings: [{ code: 'backup_corrupt', blocks_stop: false }],
  });
  expect((await find()).spans).toMatchObject([{ toMs: Date.parse(created) }]);
  gate.open();
  await next();
  expect((await status()).findings).toEqual([]);
  expect((await find()).spans).toHaveLength(2);
});

it.each(['intact', 'corrupt'])(
  'writes points during a long check of a chain that is %s, but reports none',
  async (state) => {
    const { cluster, points, follow, values, pathOf, flip, onRead, status } = await withChain();
    // The run that wrote the chain may have been killed with the report of its last point in flight.
    await cluster.scheduler.runFor(500);
    const [gate, { length }, before] = [new Gate(), points, await status()];
    if (state === 'corrupt') flip(pathOf(CHANGES));
    onRead(async (name) => void (CHANGES.test(name) && (await gate.pass())));
    follow();
    await cluster.scheduler.runFor(20_000);
    expect(points.length - length).toBeGreaterThan(15);
    expect((await status()).last_backup).toEqual(before.last_backup);
    gate.open();
    await cluster.scheduler.runFor(2_000);
    expect((await status()).last_restore_point!.age_ms).toBeLessThan(1_500);
    expect(await values()).toMatchObject({ k: 'c' });
  },
);

it('does not take failed reads, an outage or one wrong response for corruption', async () => {
  const { cluster, follow, find, pathOf, onRead, status } = await withChain();
  let [reads, wrongResponses, isDown] = [0, 0, false];
  onRead(async (name) => {
    if (isDown || (name.includes('.gz') && reads++ % 3 === 0)) throw new StorageError('down');
    return name === pathOf(CHANGES) && wrongResponses++ === 0 ? null : undefined;
  });
  follow();
  for (const durationMs of [4_000, 90_000, 30_000]) {
    await cluster.scheduler.runFor(durationMs);
    isDown = durationMs === 4_000;
  }
  expect((await find()).catalog.chains).toHaveLength(1);
  const { backup_corruption: corruption, last_restore_point: point } = await status();
  expect([corruption, point!.overdue]).toEqual([undefined, false]);
});

it('starts a new base if one file stays unreadable', async () => {
  const { cluster, follow, values, pathOf, onRead } = await withChain();
  onRead(async (name) => (name === pathOf(CHANGES) ? Promise.reject(new StorageError('EIO')) : undefined));
  follow();
  await cluster.scheduler.runFor(125_000);
  expect(await values()).toMatchObject({ k: 'c' });
});

it('keeps the last intact chain, and slows down, while the storage corrupts every new base', async () => {
  const { cluster, storage, points, follow, values, find, flip } = await withChain();
  const last = points.at(-1)!;
  vi.spyOn(storage, 'put').mockImplementation(async (name, bytes) => {
    storage.files.set(name, bytes);
    if (name.includes('-s1-')) flip(name);
  });
  follow({ keepMs: 4_000 });
  await cluster.scheduler.runFor(120_000);
  expect(await values(last)).toMatchObject({ k: 'c' });
  expect((await find()).catalog.bases.size).toBeLessThan(30);
});
