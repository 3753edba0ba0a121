/** An engine on a real full disk returns the same rows as a model, and loses no write once there is space again. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, describe, expect, it, onTestFinished } from 'vitest';
import { until } from '../../../../src/kv/chaos/support/until.ts';
import { EngineCorruptError } from '../../../../src/kv/storage/engine/errors.ts';
import { openLevelEngines } from '../../../../src/kv/storage/engine/index.ts';
import { type EngineSnapshot, isDiskFull, type StateEngine } from '../../../../src/raft/index.ts';
import { fillDisk, MAY_MOUNT, PrivateMounts } from '../../../e2e/support/mounts.ts';
import { overwrite } from '../../../support/table-damage.ts';
import { Lehmer, logsOf, readImage } from './level-image.ts';

type Model = Map<string, Buffer>;

const KEYS = 600;
const keyOf = (n: number): string => `k${String(n).padStart(4, '0')}`;

const mounts = new PrivateMounts();
let root = '';
afterEach(() => {
  mounts.close();
  rmSync(root, { recursive: true, force: true });
});

function useUpInodes(prefix: string): void {
  expect(() => {
    for (let i = 0; ; i++) writeFileSync(`${prefix}/${i}`, '');
  }).toThrow(/ENOSPC/);
}

describe.skipIf(!MAY_MOUNT).each(['blocks', 'inodes'])('without free %s', (resource) => {
  it('reads and writes, also after a restart, and stores everything once there is space', async () => {
    root = mkdtempSync(join(tmpdir(), 'quorate-full-'));
    mounts.mount(root, 'size=16m,nr_inodes=300');
    const other = mkdtempSync(join(mounts.pathOf(root), 'other'));
    const fill = (): void => (resource === 'blocks' ? fillDisk(join(other, 'ballast')) : useUpInodes(other));
    const engines = await openLevelEngines({ directory: join(mounts.pathOf(root), 'state'), writeBufferBytes: 65_536 });
    const random = new Lehmer(7);
    let model: Model = new Map();
    let engine: StateEngine = await engines.open('e');

    const write = (): Promise<void> => {
      const ops = Array.from({ length: 10 }, () => {
        const value = random.below(3) === 0 ? null : Buffer.alloc(1 + random.below(900), random.bytes(50));
        return { key: keyOf(random.below(KEYS)), value };
      });
      for (const { key, value } of ops) value === null ? model.delete(key) : model.set(key, value);
      return engine.write(ops.map(({ key, value }) => ({ key: Buffer.from(key), value })));
    };
    const writeMany = async (count: number): Promise<void> => {
      for (let i = 0; i < count; i += 3) await Promise.all([write(), write(), write()]);
    };
    const expectRows = async (
      source: Pick<EngineSnapshot, 'range'>,
      rows: Model,
      isReversible = false,
    ): Promise<void> => {
      for (let i = 0; i < 20; i++) {
        const [gte, limit] = i === 0 ? ['k', KEYS] : [keyOf(random.below(KEYS)), 1 + random.below(40)];
        const expected = [...rows.keys()].sort().filter((key) => key >= gte);
        const page = await source.range({ gte: Buffer.from(gte), lt: Buffer.from('l'), limit });
        expect(page.map(({ key }) => String(key))).toEqual(expected.slice(0, limit));
        expect(page.every(({ key, value }) => rows.get(String(key))!.equals(value))).toBe(true);
        if (!isReversible) continue;
        const lt = i === 0 ? 'l' : gte;
        const below = [...rows].filter(([key]) => key < lt).sort(([a], [b]) => (a < b ? 1 : -1));
        const reverse = await source.range({ gte: Buffer.from('k'), lt: Buffer.from(lt), limit, reverse: true });
        expect(reverse.map(({ key }) => String(key))).toEqual(below.slice(0, limit).map(([key]) => key));
        expect(reverse.every(({ key, value }) => rows.get(String(key))!.equals(value))).toBe(true);
      }
    };
    const expectModel = async (): Promise<void> => {
      await expectRows(engine, model, true);
      const reversible = engine.snapshot(true);
      await expectRows(reversible, model, true).finally(() => reversible.close());
      const keys = Array.from({ length: KEYS }, (_, i) => keyOf(i));
      const values = await engine.getMany(keys.map((key) => Buffer.from(key)));
      expect(values.map((value) => value?.toString('hex'))).toEqual(keys.map((key) => model.get(key)?.toString('hex')));
    };

    await writeMany(300);
    await engine.reclaim(0);
    // Opening deletes obsolete files, whose space would otherwise be enough for the next time.
    await engine.close();
    engine = await engines.open('e');
    await writeMany(9);
    await engine.close();
    const stored = new Map(model);
    fill();
    engine = await engines.open('e');
    expect(engine.full).toBe(true);
    await expectModel();
    await writeMany(30);
    await expectModel();
    expect(await engine.flush().catch(isDiskFull)).toBe(true);
    await engine.close();

    rmSync(other, { recursive: true });
    model = stored;
    engine = await engines.open('e');
    await expectModel();
    mkdirSync(other);
    while (!engine.full) {
      fill();
      await writeMany(3);
    }
    const [snapshot, before] = [engine.snapshot(), new Map(model)];
    await writeMany(60);
    await expectModel();
    rmSync(other, { recursive: true });
    await expectRows(snapshot, before);
    await snapshot.close();
    await until('a reopened database', 30_000, async () => {
      await writeMany(3);
      await expectModel();
      return !engine.full;
    });
    await engine.flush();
    await engine.close();
    engine = await engines.open('e');
    await expectModel();
    await engine.close();
  });
});

it.skipIf(!MAY_MOUNT)('reports corruption if reopening loses writes to a damaged log', async () => {
  root = mkdtempSync(join(tmpdir(), 'quorate-full-'));
  mounts.mount(root, 'size=16m');
  const directory = mounts.pathOf(root);
  const engine = await (await openLevelEngines({ directory })).open('e');
  onTestFinished(() => engine.close());
  const value = Buffer.alloc(1_000, 'v');
  let count = 0;
  const write = () => engine.write([{ key: Buffer.from(keyOf(count++)), value }]);
  while (count < 10) await write();
  overwrite(join(directory, 'e', logsOf(readImage(join(directory, 'e')))[0]!), 2_500, Buffer.from('damage'));
  fillDisk(join(directory, 'ballast'));
  while (!engine.full) await write();
  rmSync(join(directory, 'ballast'));

  const outcome = await until('the reopening', 30_000, () =>
    engine.getMany([Buffer.from(keyOf(5))]).then(
      (values) => !engine.full && values,
      (error: unknown) => error,
    ),
  );
  expect(outcome).toBeInstanceOf(EngineCorruptError);
  expect(engine.full).toBe(false);
  await expect(engine.flush()).rejects.toThrow(EngineCorruptError);
});
