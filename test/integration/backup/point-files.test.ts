/** Restore points whose files are damaged, forged or very many. */
import { beforeAll, describe, expect, it } from 'vitest';
import {
  encodePoint,
  type Point,
  pointFolder,
  type StoredPoint,
} from '../../../src/kv/tools/backup/points/point-file.ts';
import { RestorePoints } from '../../../src/kv/tools/backup/points/restore-points.ts';
import { MemoryTarget } from '../../kv/tools/backup/memory-target.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { recordsOf } from '../../support/sim-follow.ts';
import { setUp } from './follow-helpers.ts';

/** Returns four points, in each of which the key `k` has the point's number. Its TTL makes the files of each seed differ. */
async function writeChain(secret: Buffer | null, seed = 1) {
  const backup = await setUp(await SimCluster.healthy({ nodes: 3, shards: 2, seed }), new MemoryTarget(), secret);
  const chain: StoredPoint[] = [];
  backup.follow();
  for (let i = 0; i < 4; i++) {
    await backup.cluster.settle(backup.client.put('k', `${i}`, { ttlMs: seed * 3_600_000 }));
    chain.push(await backup.next());
  }
  const { files } = backup.storage;
  const intact = new Map(files);
  const reset = (): void => {
    files.clear();
    for (const [name, bytes] of intact) files.set(name, bytes);
  };
  /** Replaces a point with one that has a valid checksum. */
  const forge = (point: StoredPoint, fields: Partial<Point>): void => {
    const { stored, bytes } = encodePoint({ ...point, ...fields }, secret);
    files.delete(pointFolder(point.order) + point.name);
    files.set(pointFolder(point.order) + stored.name, bytes);
  };
  return { ...backup, chain, files, intact, reset, forge };
}
type Written = Awaited<ReturnType<typeof writeChain>>;

describe.each([
  ['plain', null],
  ['encrypted', Buffer.alloc(32, 1)],
])('a %s chain', (_, secret) => {
  let [own, other] = [] as unknown as [Written, Written];
  beforeAll(async () => {
    [own, other] = [await writeChain(secret), await writeChain(secret, 2)];
  });

  describe.each([
    ['point', ({ name }: StoredPoint) => name],
    ['data file', ({ files }: StoredPoint) => files[0]!.name],
  ])('with a %s', (_, nameOf) => {
    const pathOf = ({ chain }: Written, at: number): string => pointFolder(chain[at]!.order) + nameOf(chain[at]!);
    const bytesOf = (written: Written, at: number): Buffer => written.intact.get(pathOf(written, at))!;
    const set = (at: number, bytes: Uint8Array) => own.files.set(pathOf(own, at), Buffer.from(bytes));

    it.each<[string, () => unknown]>([
      ['missing', () => own.files.delete(pathOf(own, 2))],
      ['truncated', () => set(2, bytesOf(own, 2).subarray(0, 30))],
      [
        'corrupt',
        () =>
          set(
            2,
            bytesOf(own, 2).map((byte, i) => (i === 40 ? byte ^ 1 : byte)),
          ),
      ],
      ['reordered', () => [set(2, bytesOf(own, 3)), set(3, bytesOf(own, 2))]],
      ['foreign', () => set(2, bytesOf(other, 2))],
    ])('that is %s names it, and keeps the earlier points', async (_, damage) => {
      const { chain, find, values, reset } = own;
      reset();
      expect(await (await find()).verify()).toEqual([]);
      damage();
      const name = nameOf(chain[2]!);
      expect(await (await find()).verify()).toEqual([expect.stringContaining(name)]);
      for (const point of [chain[2], chain[3], undefined])
        await expect(values(point)).rejects.toThrow(new RegExp(`${name}.*${chain[1]!.created}`));
      expect(await values(chain[1])).toEqual({ k: '1' });
    });
  });

  it('names the manifest of a base that is missing or foreign', async () => {
    const manifestOf = ({ intact }: Written) => [...intact].find(([name]) => name.endsWith('manifest.json'))!;
    const [path] = manifestOf(own);
    for (const damage of [() => own.files.delete(path), () => own.files.set(path, manifestOf(other)[1])]) {
      own.reset();
      damage();
      await expect(own.values()).rejects.toThrow(path);
      expect(await (await own.find()).verify()).toEqual([expect.stringContaining(path)]);
    }
  });

  it('detects a rewritten point by its successor, and lost changes by the number of keys', async () => {
    const { chain, reset, forge, values } = own;
    reset();
    forge(chain[2]!, { keys: 2 });
    await expect(values(chain[2])).rejects.toThrow('yield 1 keys instead of 2');
    await expect(values()).rejects.toThrow(`${chain[2]!.name} is not the file that`);
  });

  it("converts expiry times with the point's own cluster time", async () => {
    const { chain, reset, forge, open } = own;
    const expiresMs = async () => (await recordsOf(await open())).get('k')!.expiresMs;
    reset();
    const before = await expiresMs();
    forge(chain[3]!, { cluster_time_ms: chain[3]!.cluster_time_ms - 5_000 });
    expect(await expiresMs()).toBe(before + 5_000);
  });

  it('chooses the newest point up to a time, and rejects times outside its span', async () => {
    const { chain, reset, find, points } = own;
    reset();
    const at = async ({ created }: StoredPoint, ms: number) =>
      (await (await find()).open(Date.parse(created) + ms)).point.id;
    expect([await at(chain[2]!, -1), await at(chain[2]!, 0), await at(chain[3]!, chain[3]!.interval_ms)]).toEqual(
      chain.slice(1).map(({ id }) => id),
    );
    const span = `nearest restorable: ${points[0]!.created} to ${chain[3]!.created}`;
    await expect(at(points[0]!, -1)).rejects.toThrow(span);
    await expect(at(chain[3]!, 600_000)).rejects.toThrow(span);
  });

  it('names the last point that exists instead of choosing it for a time whose points are missing', async () => {
    const { chain, reset, find, files } = own;
    reset();
    for (const name of files.keys()) if (name.endsWith(chain[3]!.name)) files.delete(name);
    const { created, interval_ms: intervalMs } = chain[2]!;
    await expect((await find()).open(Date.parse(created) + intervalMs + 1)).rejects.toThrow(`pass --at ${created}`);
  });
});

it('lists a week of points without reading any of them', { tags: 'slow' }, async () => {
  const { chain, storage, files, points } = await writeChain(null);
  let last = chain.at(-1)!;
  for (let i = 0; i < 60_000; i++) {
    const created = new Date(Date.parse(last.created) + 10_000).toISOString();
    const id = i.toString(16).padStart(16, '0');
    const previous = { name: last.name, sha256: last.sha256 };
    last = encodePoint({ ...last, id, created, order: last.order + 10_000, previous, files: [] }, null).stored;
    files.set(pointFolder(last.order) + last.name, Buffer.alloc(0));
  }
  const { spans } = (await RestorePoints.find(storage, null))!;
  expect(spans).toMatchObject([{ points: 60_000 + points.length, toMs: Date.parse(last.created) }]);
});
