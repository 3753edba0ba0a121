/** Estimates the sizes of folders on LevelDB from a third of the rows, and compares them with a full scan. */
import { expect, it } from 'vitest';
import { encodeRecord } from '../../../../../src/kv/api/format/record-codec.ts';
import { openLevelEngines } from '../../../../../src/kv/storage/engine/index.ts';
import { servedSlotsOf } from '../../../../../src/kv/storage/store/commands/list.ts';
import { recordKey } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import { folderSizes } from '../../../../../src/kv/storage/store/sizes/folder-sizes.ts';
import type { StoreState } from '../../../../../src/kv/storage/store/state/store-state.ts';
import type { EngineRange, ViewableRows } from '../../../../../src/raft/index.ts';
import { SeededRandom } from '../../../../../src/seeded-random.ts';
import { ALL_SLOTS, type SlotRanges, slotOfKey } from '../../../../../src/shardctrl/index.ts';
import { temporaryDirectory } from '../../../../support/temporary-directory.ts';

const KEYS = 100_000;

it('is within a tenth for each large folder, also with garbage and the rows of another shard', async () => {
  const engine = await (await openLevelEngines({ directory: temporaryDirectory() })).open('shard');
  const random = new SeededRandom(1);
  const noise = Buffer.from(Array.from({ length: 400_000 }, () => random.int(0, 255)));
  const zeros = Buffer.alloc(noise.length);
  const valueFrom = (bytes: number, source: Buffer) =>
    source.subarray(random.int(0, source.length - bytes)).subarray(0, bytes);
  const folder = (name: string, count: number, bytes: (i: number) => number, source = noise) =>
    Array.from({ length: count }, (_, i) => ({ name: `${name}${1e6 + i}`, value: valueFrom(bytes(i), source) }));
  const records = [
    ...folder('plain/', 50_000, () => 100),
    ...folder('compressible/', 20_000, () => 300, zeros),
    ...folder('small/', 3_000, () => 100),
    ...folder('few-large-among-many/', 17_000, (i) => (i % 1_700 === 7 ? 300_000 : 1)),
    ...folder('few-compressible/', 8, () => 60_000, zeros),
    ...folder('users/', 10_000, () => 50).map(({ name, value }) => ({ name: `${name}/k`, value })),
  ]
    .map((record) => ({ ...record, order: random.next() }))
    .sort((a, b) => a.order - b.order);

  async function write(changes: readonly { name: string; value: Buffer | null }[]): Promise<void> {
    for (let at = 0; at < changes.length; at += 1_000) {
      const ops = changes.slice(at, at + 1_000).map(({ name, value }) => {
        const key = Buffer.from(name);
        const fields = { slot: slotOfKey(key), contentType: 'text/plain', revision: 1, version: 1, expiresMs: 0 };
        return { key: recordKey(key), value: value && encodeRecord(key, fields, value) };
      });
      await engine.write(ops);
    }
    await engine.flush();
  }

  async function measure(slots: SlotRanges, maxRows: number) {
    let read = 0;
    const state = { engine, clockMs: 0, txns: { locks: new Map() } } as unknown as StoreState;
    const snapshotRange = () => {
      const snapshot = engine.snapshot();
      const range = async (wanted: EngineRange) => {
        const rows = await snapshot.range(wanted);
        read += rows.length;
        return rows;
      };
      return { range, close: () => snapshot.close() };
    };
    const request = { prefix: Buffer.alloc(0), delimiter: Buffer.from('/'), depth: 2, slots, start: null };
    const rows = { snapshotRange } as unknown as ViewableRows;
    const hasTime = (until: string) => until === 'deadline' || read < maxRows;
    return (await folderSizes(state, rows, () => servedSlotsOf(slots), request, hasTime))!;
  }

  async function expectAccurate(live: typeof records, slots: SlotRanges): Promise<void> {
    const truth = new Map<string, number>();
    for (const { name, value } of live.filter((each) => slotOfKey(Buffer.from(each.name)) <= slots[0]![1]))
      for (const each of ['', name.slice(0, name.indexOf('/') + 1)])
        truth.set(each, (truth.get(each) ?? 0) + name.length + value.length);
    const [all, sample] = [await measure(slots, Number.POSITIVE_INFINITY), await measure(slots, KEYS / 3)];
    expect(sample.isExact).toBe(false);
    for (const [name, bytes] of truth) {
      expect(all.folders.find((each) => each.name === name)!.bytes).toBe(bytes);
      expect(Math.abs(sample.folders.find((each) => each.name === name)!.bytes / bytes - 1), name).toBeLessThan(0.1);
    }
  }

  await write(records);
  await expectAccurate(records, ALL_SLOTS);
  const isDeleted = ({ name }: { name: string }, i: number) =>
    i % 3 === 0 || (name > 'plain/' && name < 'plain/1020000');
  const live = records.filter((record, i) => !isDeleted(record, i));
  await write([
    ...records.filter(isDeleted).map(({ name }) => ({ name, value: null })),
    ...live.filter((_, i) => i % 4 === 0),
  ]);
  await expectAccurate(live, ALL_SLOTS);
  await expectAccurate(live, [[0, 8_191]]);
  await engine.close();
});
