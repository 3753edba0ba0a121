/** Two simulated clusters and one target. */
import { describe, expect, it } from 'vitest';
import { OWNER_FILE } from '../../../src/kv/tools/backup/points/ownership.ts';
import { encodePoint, pointFolder, type StoredPoint } from '../../../src/kv/tools/backup/points/point-file.ts';
import { MemoryTarget } from '../../kv/tools/backup/memory-target.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { setUp } from './follow-helpers.ts';
import { Gate } from './gates.ts';

const YEAR_MS = 365 * 86_400_000;

/** In each cluster, the key `k` has the cluster's name. */
async function twoClusters() {
  const storage = new MemoryTarget();
  const start = async (name: string, seed: number) => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, seed });
    await cluster.put('n1', 'k', name);
    return setUp(cluster, storage);
  };
  return { storage, a: await start('a', 1), b: await start('b', 2) };
}
type Side = Awaited<ReturnType<typeof setUp>>;

const expectRejected = ({ cluster, follow }: Side, text = 'belongs to cluster') =>
  expect(cluster.settle(follow().done)).rejects.toThrow(text);

it.each([YEAR_MS, -YEAR_MS])("keeps a former owner's retention if the new clocks are off by %i ms", async (skewMs) => {
  const { storage, a, b } = await twoClusters();
  for (const { clock } of b.cluster.machines.values()) clock!.jumpWall(skewMs);
  await b.cluster.scheduler.runFor(40_000);
  const point = await a.once({ keepMs: 30_000 });
  await b.takeOver();
  expect(await b.values()).toEqual({ k: 'a' });
  b.follow({ keepMs: 2_000 });
  await b.cluster.scheduler.runFor(25_000);
  expect(Math.abs(Date.parse(b.points[0]!.created) - Date.parse(point.created))).toBeGreaterThan(YEAR_MS / 2);
  expect([await b.values(point), await b.values()]).toEqual([{ k: 'a' }, { k: 'b' }]);
  await b.cluster.scheduler.runFor(10_000);
  for (const { id } of a.points) expect([...storage.files.keys()].join()).not.toContain(id);
});

it('ignores a point that the former owner completes after the takeover', async () => {
  const { a, b } = await twoClusters();
  const gate = new Gate();
  let isStalled = false;
  const { done } = a.follow({ intervalMs: 10_000, beforeChange: () => isStalled && gate.pass() });
  await a.next();
  isStalled = true;
  await a.cluster.until(() => gate.arrivals > 0, 'the stalled point');
  await b.takeOver();
  const point = await b.once();
  gate.open();
  await expect(a.cluster.settle(done)).rejects.toThrow('belongs to cluster');
  expect(a.points.at(-1)!.order).toBeGreaterThan(point.order);
  expect(await b.values()).toEqual({ k: 'b' });
  expect((await b.once()).previous?.name).toBe(point.name);
  await a.takeOver();
  await a.once();
  expect(await a.values()).toEqual({ k: 'a' });
  await expectRejected(b);
});

it('gives a new target to one of two clusters that claim it at once', async () => {
  const { a, b } = await twoClusters();
  const gate = new Gate();
  a.follow({ beforeChange: () => gate.pass() });
  await a.cluster.until(() => gate.arrivals > 0, 'the claim');
  const { done } = b.follow();
  await b.next();
  gate.open();
  await a.next();
  await expect(b.cluster.settle(done)).rejects.toThrow('belongs to cluster');
});

it.each(['missing', 'corrupt', 'outdated'])('finds the owner by the points if its file is %s', async (state) => {
  const { storage, a, b } = await twoClusters();
  await a.once();
  const outdated = storage.files.get(OWNER_FILE)!;
  await b.takeOver();
  await b.once();
  if (state === 'missing') storage.files.delete(OWNER_FILE);
  else storage.files.set(OWNER_FILE, state === 'corrupt' ? Buffer.from('{') : outdated);
  await expectRejected(a);
  expect((await b.once()).cluster_id).toBe(JSON.parse(String(storage.files.get(OWNER_FILE))).contents.cluster_id);
});

it('rejects a takeover until a point with a long interval is late, and one of an empty target', async () => {
  const { a, b } = await twoClusters();
  await expect(b.takeOver()).rejects.toThrow('holds no continuous backup');
  a.follow({ intervalMs: 100_000 });
  await a.cluster.scheduler.runFor(2_000);
  await expect(b.takeOver()).rejects.toThrow('may still write');
  await b.cluster.scheduler.runFor(170_000);
  expect(await b.takeOver()).toMatchObject({ changed: true });
});

it('starts without the controller if it needs no roles and tokens', async () => {
  const { cluster, once } = await setUp();
  await once();
  for (const id of ['n1', 'n2', 'n3']) void cluster.replica(id, 0).stop();
  expect((await once({ access: false })).previous).not.toBeNull();
});

describe('a target to which two clusters wrote with release 0.4.0', () => {
  /** `a` writes for ten seconds, and `b` for ten seconds from `delayMs` on. */
  async function writeBoth(delayMs: number) {
    const { storage, a, b } = await twoClusters();
    await b.cluster.scheduler.runFor(delayMs);
    for (const { cluster, follow, points } of [a, b]) {
      const own = new MemoryTarget();
      const { kill } = follow({ storage: own });
      await cluster.scheduler.runFor(10_500);
      kill();
      for (const [name, bytes] of own.files) if (name !== OWNER_FILE) storage.files.set(name, bytes);
      let previous: StoredPoint | null = null;
      for (const { keep_ms: _, receipt: __, ...point } of points) {
        const { stored, bytes } = encodePoint({ ...point, previous }, null);
        storage.files.set(pointFolder(point.order) + point.name, bytes);
        previous = stored;
      }
    }
    return { storage, a, b };
  }

  it("belongs to the later one, which keeps the other's points until their base is deleted", async () => {
    const { storage, a, b } = await writeBoth(20_000);
    const namesOf = ({ points }: Side) => [...storage.files.keys()].filter((name) => name.includes(points[0]!.id));
    await expectRejected(a);
    b.follow({ keepMs: 2_000 });
    await b.cluster.scheduler.runFor(10_000);
    expect([await b.values(a.points[1]), namesOf(b)]).toEqual([{ k: 'a' }, []]);
    for (const name of namesOf(a)) if (name.startsWith('bases/')) storage.files.delete(name);
    await b.cluster.scheduler.runFor(3_000);
    expect(namesOf(a)).toEqual([]);
  });

  it('needs a takeover if they wrote at the same time', async () => {
    const { a, b } = await writeBoth(5_000);
    for (const side of [a, b]) await expectRejected(side, 'has no owner');
    await a.takeOver();
    await a.once();
    expect(await a.values()).toEqual({ k: 'a' });
  });
});
