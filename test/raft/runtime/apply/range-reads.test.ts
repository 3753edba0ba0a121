/** Compares ranges read from the write buffer, the range cache and the engine with a model. */
import { describe, expect, it, vi } from 'vitest';
import { type EngineRange, type EngineRow, index, term } from '../../../../src/raft/index.ts';
import { type AppliedMeta, AppliedState } from '../../../../src/raft/runtime/apply/applied-state.ts';
import { RowCache } from '../../../../src/raft/runtime/apply/row-cache.ts';
import { takeRange } from '../../../../src/raft/sorted-rows.ts';
import { SeededRandom } from '../../../../src/seeded-random.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { SimEngines } from '../../../support/engine/sim-engine.ts';

const CONF = { voters: [], outgoing: [], learners: [], learnersNext: [], autoLeave: false };
const metaAt = (i: number): AppliedMeta => ({ index: index(i), term: term(1), conf: CONF });
const key = (number: number): Buffer => Buffer.of(1, number >> 1, ...(number & 1 ? [0] : []));
const textOf = (rows: readonly EngineRow[]) => rows.map((row) => `${row.key.toString('hex')}=${row.value}`);

async function setUp(seed: number, cacheBytes: number) {
  const [scheduler, random] = [new SimScheduler(), new SeededRandom(seed)];
  const clock = new SimClock(scheduler);
  const opening = new SimEngines({ clock, delayMs: () => random.between(0, 5) }).open('g1-1');
  await scheduler.runFor(100);
  const fail = (error: Error): never => {
    throw error;
  };
  const pace = (write: () => void): void => void clock.after(8, write);
  return { scheduler, random, state: new AppliedState(await opening, metaAt(0), fail, new RowCache(cacheBytes), pace) };
}

describe('a range of the applied state', () => {
  it.each([1, 2, 3, 4, 5, 6])('is that of the instant of the call (seed %i)', { tags: 'slow' }, async (seed) => {
    const { scheduler, random, state } = await setUp(seed, seed % 2 === 0 ? 20_000 : 1_000_000);
    const model = new Map<number, Buffer>();
    const reads: Promise<void>[] = [];
    let hits = 0;
    for (let step = 1; step <= 1_500; step++) {
      for (let i = random.int(0, step < 100 ? 6 : 1); i > 0; i--) {
        const number = random.int(0, 299);
        const value = Buffer.from(String(step).padEnd(random.pick([0, 10, 10, 300, 300, 900, step % 50 ? 0 : 9_000])));
        if (random.int(0, 3) === 0) model.delete(number) && state.delete(key(number));
        else model.set(number, value) && state.put(key(number), value);
      }
      state.endRound(metaAt(step));
      const first = random.int(0, 299);
      const end = Math.min(300, first + random.pick([1, 5, 30, 300]));
      const limits = random.pick([{}, {}, { limit: random.int(1, 20) }, { maxBytes: random.int(1, 3_000) }]);
      const range: EngineRange = { gte: key(first), lt: key(end), reverse: random.int(0, 1) === 1, ...limits };
      const inRange = [...model].filter(([number]) => number >= first && number < end).sort(([a], [b]) => a - b);
      const rows = inRange.map(([number, value]) => ({ key: key(number), value }));
      const expected = textOf(takeRange(range.reverse ? rows.reverse() : rows, range));
      const cached = state.cachedRange(range);
      if (cached !== null) {
        hits++;
        expect(textOf(cached)).toEqual(expected);
      } else {
        const snapshot = state.snapshotRange(range, true);
        reads.push(
          snapshot.range(range).then((found) => snapshot.close().then(() => expect(textOf(found)).toEqual(expected))),
        );
      }
      await scheduler.runFor(random.int(0, 3));
    }
    await scheduler.runFor(1_000);
    await Promise.all(reads);
    expect([hits > 100, reads.length > 20]).toEqual([true, true]);
  });

  it('leaves the cache when it is written far more often than read', async () => {
    const { scheduler, state } = await setUp(1, 1_000_000);
    const range = { gte: key(0), lt: key(10) };
    const snapshot = state.snapshotRange(range, true);
    void snapshot.range(range).then(() => snapshot.close());
    await scheduler.runFor(100);
    state.put(key(2), Buffer.from('a'));
    expect(state.cachedRange(range)).toHaveLength(1);
    for (let i = 0; i < 20; i++) state.put(key(2), Buffer.from('b'));
    expect(state.cachedRange(range)).toBeNull();
  });

  async function setUpRows(values: Buffer[]) {
    const { scheduler, state } = await setUp(1, 1_000_000);
    for (const [i, value] of values.entries()) state.put(key(i), value);
    async function read(range: EngineRange) {
      state.endRound(metaAt(1));
      await scheduler.runFor(100);
      const snapshot = state.snapshotRange(range, true);
      const rows = snapshot.range(range).finally(() => snapshot.close());
      await scheduler.runFor(100);
      return rows;
    }
    return { state, read };
  }

  it('caches the heads of large rows, for the reads that need no more', async () => {
    const { state, read } = await setUpRows([Buffer.alloc(50_000, 'a'), Buffer.from('b')]);
    const whole = { gte: key(0), lt: key(10) };
    await read({ ...whole, headBytes: 3 });
    state.put(key(2), Buffer.alloc(50_000, 'c'));
    expect(state.cachedRange({ ...whole, headBytes: 3 })?.map(({ value }) => `${value}`)).toEqual(['aaa', 'b', 'ccc']);
    expect([state.cachedRange(whole), state.cachedRange({ ...whole, headBytes: 4 })]).toEqual([null, null]);
    expect((await read(whole)).map(({ value }) => value.length)).toEqual([50_000, 1, 50_000]);
  });

  it('reads ahead to the next cached range, but only if a part of it was cached', async () => {
    const { state, read } = await setUpRows(Array(100).fill(Buffer.from('v')));
    const range = (from: number, to: number) => ({ gte: key(from), lt: key(to) });
    await read(range(80, 90));
    await read(range(0, 10));
    expect(state.cachedRange(range(10, 11))).toBeNull();
    expect(await read(range(5, 15))).toHaveLength(10);
    expect(state.cachedRange(range(0, 90))).toHaveLength(90);
  });

  it('does not make the engine step over the same deletions again, but finds a row that returns', async () => {
    const { state, read } = await setUpRows(Array(100).fill(Buffer.from('v')));
    const first = { gte: key(0), lt: key(100), limit: 20 };
    const starts: Uint8Array[] = [];
    const takeSnapshot = state.engine.snapshot.bind(state.engine);
    vi.spyOn(state.engine, 'snapshot').mockImplementation(() => {
      const snapshot = takeSnapshot();
      const range = (part: EngineRange) => {
        starts.push(part.gte);
        return snapshot.range(part);
      };
      return { range, close: () => snapshot.close() };
    });
    for (let from = 0; from < 80; from += 20) {
      const rows = await read(first);
      expect(rows[0]?.key).toEqual(key(from));
      for (const row of rows) state.delete(row.key);
    }
    expect(key(40).compare(starts.at(-1)!)).toBeLessThan(0);
    state.put(key(5), Buffer.from('v'));
    expect((await read(first))[0]?.key).toEqual(key(5));
  });
});

describe('pinned rows', () => {
  it('stay in memory while other rows grow, and are cached afterwards', async () => {
    const { state } = await setUp(1, 2_000);
    const keys = Array.from({ length: 8 }, (_, i) => key(i));
    for (const each of keys) state.get(each);
    expect([state.loader.pin([...keys, key(99)]), state.loader.pin(keys)]).toEqual([false, true]);
    for (const size of [150, 160, 170]) for (const each of keys.slice(1)) state.put(each, Buffer.alloc(size));
    expect(state.loader.isCached(keys[0]!)).toBe(true);
    state.loader.unpin();
    expect([state.loader.isCached(keys[7]!), state.get(keys[7]!)?.length]).toEqual([true, 170]);
  });
});
