/** The contract suite for every `StateEngines` implementation. */
import * as fc from 'fast-check';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { EngineOp, EngineRow, EngineSnapshot, StateEngine, StateEngines } from '../../src/raft/index.ts';
import { snapshotWith } from '../../src/raft/sorted-rows.ts';

export interface StateEnginesHarness {
  readonly engines: StateEngines;
  /** Reopens the same files after a clean shutdown. */
  restart(): Promise<StateEngines>;
  /** Makes a range of flushed rows unreadable while the engine is open. */
  corrupt(name: string): Promise<void>;
  cleanup(): Promise<void>;
}

const bytes = (text: string): Buffer => Buffer.from(text, 'latin1');
const put = (key: string, value: string): EngineOp => ({ key: bytes(key), value: bytes(value) });
const del = (key: string): EngineOp => ({ key: bytes(key), value: null });
const ALL = { gte: bytes(''), lt: bytes('\xff\xff\xff\xff\xff') };
const texts = (rows: EngineRow[]): [string, string][] =>
  rows.map((r) => [r.key.toString('latin1'), r.value.toString('latin1')]);
const keysOf = (rows: EngineRow[]): string[] => rows.map((r) => r.key.toString('latin1'));
const numbered = (i: number): string => `k${String(i).padStart(6, '0')}`;

export function stateEngineContract(title: string, open: () => Promise<StateEnginesHarness>): void {
  describe(`state engine contract: ${title}`, () => {
    let harness: StateEnginesHarness;
    let engines: StateEngines;
    let engine: StateEngine;

    beforeEach(async () => {
      harness = await open();
      engines = harness.engines;
      engine = await engines.open('shard-1');
    });

    afterEach(async () => {
      await engine.close();
      await harness.cleanup();
    });

    it('keeps a stop note across restarts, until its engine is removed', async () => {
      expect([await engines.readStopNote('shard-1'), await engines.readStopNote('none')]).toEqual([null, null]);
      await engines.writeStopNote('shard-1', 'a reason');
      await engine.close();
      engines = await harness.restart();
      expect(await engines.readStopNote('shard-1')).toBe('a reason');
      await engines.remove('shard-1');
      engine = await engines.open('shard-1');
      expect(await engines.readStopNote('shard-1')).toBeNull();
    });

    describe('reads and writes', () => {
      it('puts, gets and deletes', async () => {
        expect(engine.get(bytes('a'))).toBeUndefined();
        await engine.write([put('a', '1'), put('b', '')]);
        expect(engine.get(bytes('a'))).toEqual(bytes('1'));
        expect(engine.get(bytes('b'))).toEqual(Buffer.alloc(0));
        await engine.write([del('a'), del('never there')]);
        expect(engine.get(bytes('a'))).toBeUndefined();
      });

      it('accepts arbitrary bytes as Buffer or Uint8Array', async () => {
        const key = Uint8Array.from({ length: 256 }, (_, i) => 255 - i);
        await engine.write([{ key, value: Uint8Array.of(0, 255, 0) }]);
        expect(engine.get(key)).toEqual(Buffer.of(0, 255, 0));
        expect(engine.get(Buffer.from(key))).toEqual(Buffer.of(0, 255, 0));
        const [row] = await engine.range({ gte: Buffer.of(255), lt: Buffer.of(255, 255) });
        expect(row).toEqual({ key: Buffer.from(key), value: Buffer.of(0, 255, 0) });
        expect(Buffer.isBuffer(row!.key) && Buffer.isBuffer(row!.value)).toBe(true);
      });

      it('returns getMany results in key argument order', async () => {
        await engine.write([put('a', '1'), put('c', '3')]);
        expect(await engine.getMany([bytes('c'), bytes('b'), bytes('a')])).toEqual([bytes('3'), undefined, bytes('1')]);
        expect(await engine.getMany([])).toEqual([]);
      });

      it('lets the last operation on a key win within a batch', async () => {
        await engine.write([put('a', '1'), del('a'), put('a', '2'), put('b', '1'), del('b')]);
        expect(texts(await engine.range(ALL))).toEqual([['a', '2']]);
      });

      it('does not alias input or output buffers', async () => {
        const key = bytes('a');
        const value = bytes('1');
        const first = engine.write([{ key, value }]);
        const second = engine.write([{ key: key.fill('b'), value: value.fill('2') }]);
        key.fill('x');
        value.fill('x');
        await Promise.all([first, second]);
        engine.get(bytes('a'))!.fill('y');
        (await engine.range(ALL))[0]!.value.fill('y');
        expect(texts(await engine.range(ALL))).toEqual([
          ['a', '1'],
          ['b', '2'],
        ]);
      });

      it('accepts an empty batch', async () => {
        await engine.write([]);
        await engine.write([put('a', '1')]);
        await engine.write([]);
        expect(engine.get(bytes('a'))).toEqual(bytes('1'));
      });

      it('applies writes in call order', async () => {
        const order: number[] = [];
        const writes = Array.from({ length: 300 }, (_, i) =>
          engine.write([put('last', String(i)), put(numbered(i), String(i))]).then(() => {
            order.push(i);
            expect(Number(engine.get(bytes('last'))?.toString())).toBeGreaterThanOrEqual(i);
          }),
        );
        await Promise.all(writes);
        expect(order).toEqual([...order].sort((a, b) => a - b));
        expect(engine.get(bytes('last'))).toEqual(bytes('299'));
        expect((await engine.range({ gte: bytes('k'), lt: bytes('l') })).length).toBe(300);
      });

      it('never exposes a partial batch', async () => {
        const writing = (async () => {
          for (let i = 0; i < 100; i++) {
            await engine.write(Array.from({ length: 50 }, (_, k) => put(numbered(k), String(i))));
          }
        })();
        let ended = false;
        void writing.then(() => {
          ended = true;
        });
        do {
          const rows = await engine.range(ALL);
          expect(rows.length === 0 || rows.length === 50).toBe(true);
          expect(new Set(rows.map((row) => row.value.toString())).size).toBeLessThanOrEqual(1);
        } while (!ended);
        await writing;
      });
    });

    describe('ranges', () => {
      beforeEach(() => engine.write(['b', 'a', 'd', 'c', 'ca'].map((key) => put(key, `v-${key}`))));

      it('cover [gte, lt) in byte order', async () => {
        expect(keysOf(await engine.range(ALL))).toEqual(['a', 'b', 'c', 'ca', 'd']);
        expect(keysOf(await engine.range({ gte: bytes('b'), lt: bytes('d') }))).toEqual(['b', 'c', 'ca']);
        expect(keysOf(await engine.range({ gte: bytes('bb'), lt: bytes('cb') }))).toEqual(['c', 'ca']);
        expect(keysOf(await engine.range({ gte: bytes('c'), lt: bytes('c') }))).toEqual([]);
        expect(keysOf(await engine.range({ gte: bytes('d'), lt: bytes('a') }))).toEqual([]);
      });

      it('can be counted, whatever bytes the keys and bounds have, and under unwritten changes', async () => {
        const keys = ['k', 'k\0', 'k\0\0', 'k\xc3', 'k\xc3\xa4', 'k\xed\xa0\x80', 'k\xef\xbf\xbd', 'k\xff', 'l'];
        await engine.write(
          [...keys, ...Array.from({ length: 1_500 }, (_, i) => numbered(i))].map((key) => put(key, '')),
        );
        const changes = [
          del(numbered(3)),
          put(numbered(5), ''),
          put(`${numbered(7)}+`, ''),
          put(`${numbered(8)}+`, ''),
        ];
        for (const snapshot of [engine.snapshot(), snapshotWith(changes, engine.snapshot())]) {
          for (const [gte, lt] of keys.flatMap((from, i) => [...keys.slice(i + 1), 'm'].map((to) => [from, to]))) {
            for (const limit of [1, 3, 20, 2_000]) {
              const range = { gte: bytes(gte!), lt: bytes(lt!), limit, value: bytes('') };
              const [rows, counted] = [await snapshot.range(range), await snapshot.range({ ...range, isCount: true })];
              expect([counted.length, counted.at(-1)]).toEqual([rows.length, rows.at(-1)]);
            }
          }
          await snapshot.close();
        }
      });

      it('stop at the row limit', async () => {
        expect(keysOf(await engine.range({ ...ALL, limit: 2 }))).toEqual(['a', 'b']);
        expect(keysOf(await engine.range({ ...ALL, limit: 0 }))).toEqual([]);
        expect(keysOf(await engine.range({ ...ALL, limit: 99 }))).toHaveLength(5);
      });

      it('stop after the row that reaches the byte limit', async () => {
        // Rows of "x" and "v-x": 4 bytes each; "ca" has 6.
        const upTo = async (maxBytes: number): Promise<string[]> => keysOf(await engine.range({ ...ALL, maxBytes }));
        expect(await upTo(0)).toEqual(['a']);
        expect(await upTo(1)).toEqual(['a']);
        expect(await upTo(4)).toEqual(['a']);
        expect(await upTo(5)).toEqual(['a', 'b']);
        expect(await upTo(12)).toEqual(['a', 'b', 'c']);
        expect(await upTo(13)).toEqual(['a', 'b', 'c', 'ca']);
        expect(await upTo(1000)).toHaveLength(5);
      });

      it('read thousands of rows with or without paging', async () => {
        const count = 5000;
        const ops = Array.from({ length: count }, (_, i) => put(numbered((i * 7919) % count), 'v'.repeat(200)));
        await engine.write(ops);
        const expected = Array.from({ length: count }, (_, i) => numbered(i));
        const range = { gte: bytes('k'), lt: bytes('l') };
        expect(keysOf(await engine.range(range))).toEqual(expected);
        const paged: string[] = [];
        let gte = range.gte;
        for (;;) {
          const page = await engine.range({ ...range, gte, limit: 700, maxBytes: 100_000 });
          if (page.length === 0) break;
          paged.push(...keysOf(page));
          gte = Buffer.concat([page.at(-1)!.key, Buffer.of(0)]);
        }
        expect(paged).toEqual(expected);
      });

      it.each([false, true])('are as long as their limits allow, also in a snapshot (reverse: %s)', async (reverse) => {
        await engine.write(Array.from({ length: 300 }, (_, i) => put(numbered(i), 'x'.repeat(4_000))));
        const snapshot = engine.snapshot(reverse);
        const range = { gte: Buffer.from(numbered(0)), lt: Buffer.from(numbered(300)) };
        const lengths = async (source: Pick<typeof engine, 'range'>) => [
          (await source.range({ ...range, reverse, limit: 256, maxBytes: 2_000_000 })).length,
          (await source.range({ ...range, reverse, limit: 301, maxBytes: 2_000_000 })).length,
        ];
        const before = [await lengths(engine), await lengths(snapshot)];
        await engine.write([put(numbered(0), 'later')]);
        expect([...before, await lengths(snapshot)]).toEqual(Array(3).fill([256, 300]));
        await snapshot.close();
      });

      it('match a sorted map after random writes', async () => {
        const key = fc.uint8Array({ maxLength: 3, max: 5 }).map((b) => Buffer.from(b));
        const op = fc.record({ key, value: fc.option(key, { freq: 4 }) });
        const range = fc.record({
          gte: key,
          lt: key,
          limit: fc.integer({ min: 1, max: 20 }),
          maxBytes: fc.integer({ min: 1, max: 40 }),
          reverse: fc.boolean(),
        });
        await engine.write(keysOf(await engine.range(ALL)).map(del));
        const model = new Map<string, Buffer>();
        await fc.assert(
          fc.property(fc.array(op, { maxLength: 30, size: 'max' }), range, async (ops, query) => {
            await engine.write(ops);
            for (const { key: k, value } of ops) {
              if (value === null) model.delete(k.toString('hex'));
              else model.set(k.toString('hex'), value);
            }
            const expected: [string, Buffer][] = [];
            let sum = 0;
            for (const [hex, value] of [...model].sort(([a], [b]) => (a < b !== query.reverse ? -1 : 1))) {
              if (hex < query.gte.toString('hex') || hex >= query.lt.toString('hex')) continue;
              if (expected.length >= query.limit || sum >= query.maxBytes) break;
              expected.push([hex, value]);
              sum += hex.length / 2 + value.length;
            }
            const snapshot = engine.snapshot(true);
            const results = [await engine.range(query), await snapshot.range(query)];
            // After a write, an engine may use a different read path for snapshots.
            await engine.write([del('absent')]);
            if (query.gte.length > 0 && query.lt.length > 0) results.push(await snapshot.range(query));
            await snapshot.close();
            for (const found of results)
              expect(found.map((row) => [row.key.toString('hex'), row.value])).toEqual(expected);
          }),
          { seed: 31, numRuns: 200 },
        );
      });
    });

    describe('snapshots', () => {
      it('are isolated from later writes', async () => {
        await engine.write([put('a', '1'), put('b', '1')]);
        const snapshot = engine.snapshot();
        await engine.write([put('a', '2'), del('b'), put('c', '2')]);
        const later = engine.snapshot();
        await engine.write([put('a', '3')]);
        await engine.flush();
        expect(texts(await snapshot.range(ALL))).toEqual([
          ['a', '1'],
          ['b', '1'],
        ]);
        expect(texts(await later.range(ALL))).toEqual([
          ['a', '2'],
          ['c', '2'],
        ]);
        expect(texts(await later.range({ gte: bytes('a'), lt: bytes('z'), limit: 1 }))).toEqual([['a', '2']]);
        await snapshot.close();
        await later.close();
      });

      it('exclude writes in flight on every page', async () => {
        const rows = (round: number): EngineOp[] =>
          Array.from({ length: 100 }, (_, k) => put(numbered(k), String(round)));
        await engine.write(rows(0));
        for (let round = 1; round < 50; round++) {
          const writing = engine.write(rows(round));
          const snapshot = engine.snapshot();
          const first = await snapshot.range({ ...ALL, limit: 10 });
          await writing;
          const second = await snapshot.range({ gte: bytes(numbered(10)), lt: bytes('l') });
          const seen = new Set([...first, ...second].map((row) => row.value.toString()));
          expect([...seen]).toEqual([String(round - 1)]);
          await snapshot.close();
        }
      });

      it('that are reversible show all of a write in flight or nothing', async () => {
        const rows = (round: number): EngineOp[] =>
          Array.from({ length: 100 }, (_, k) => put(numbered(k), String(round)));
        await engine.write(rows(0));
        for (let round = 1; round < 40; round += 2) {
          const writing = engine.write(rows(round));
          const snapshot = engine.snapshot(true);
          const next = writing.then(() => engine.write(rows(round + 1)));
          const first = await snapshot.range({ ...ALL, limit: 10, reverse: true });
          await next;
          const found = [...first, ...(await snapshot.range({ ...ALL, lt: first.at(-1)!.key, reverse: true }))];
          expect(keysOf(found)).toEqual(Array.from({ length: 100 }, (_, k) => numbered(99 - k)));
          expect([String(round - 1), String(round)]).toContain(
            [...new Set(found.map(({ value }) => value.toString()))].join(),
          );
          await snapshot.close();
        }
      });

      it('can be closed twice, and not read afterwards', async () => {
        const snapshot = engine.snapshot();
        await snapshot.close();
        await snapshot.close();
        await expect(snapshot.range(ALL)).rejects.toThrow(/closed/);
      });
    });

    describe('unreadable rows', { tags: 'slow' }, () => {
      const COUNT = 5000;
      const range = { gte: bytes('k'), lt: bytes('l') };
      const corruption = { code: 'ENGINE_CORRUPT' };
      const textOf = (key: string): string => `${key} `.repeat(30);
      let snapshot: EngineSnapshot;

      beforeEach(async () => {
        const keys = Array.from({ length: COUNT }, (_, i) => numbered(i));
        await engine.write(keys.map((key) => put(key, textOf(key))));
        await engine.flush();
        snapshot = engine.snapshot(true);
        await harness.corrupt('shard-1');
      });

      afterEach(() => snapshot.close());

      it('fail get and getMany without affecting other rows', async () => {
        const unreadable: string[] = [];
        for (let i = 0; i < COUNT; i++) {
          const key = numbered(i);
          try {
            expect(engine.get(bytes(key))?.toString()).toBe(textOf(key));
          } catch (error) {
            expect(error).toMatchObject(corruption);
            unreadable.push(key);
          }
        }
        expect(unreadable.length).toBeGreaterThan(0);
        await expect(engine.getMany([bytes(numbered(0)), bytes(unreadable[0]!)])).rejects.toMatchObject(corruption);
        expect(await engine.getMany([bytes(numbered(0))])).toEqual([bytes(textOf(numbered(0)))]);
      });

      it.each([
        { pages: 'of all rows', size: {} },
        { pages: 'of a hundred rows', size: { limit: 100 } },
        { pages: 'of one row', size: { limit: 1 } },
        { pages: 'of 20 kB', size: { maxBytes: 20_000 } },
        { pages: 'of snapshot size', size: { maxBytes: 256 * 1024, limit: 4096 } },
      ])('are never left out of pages $pages', async ({ size }) => {
        const readAll = async (reader: Pick<EngineSnapshot, 'range'>, seen: string[]): Promise<void> => {
          for (let gte = range.gte; ;) {
            const page = await reader.range({ ...range, ...size, gte });
            if (page.length === 0) return;
            seen.push(...keysOf(page));
            gte = Buffer.concat([page.at(-1)!.key, Buffer.of(0)]);
          }
        };
        for (const reader of [engine, snapshot, snapshot]) {
          const seen: string[] = [];
          await expect(readAll(reader, seen)).rejects.toMatchObject(corruption);
          expect(seen).toEqual(seen.map((_, i) => numbered(i)));
          // After a write, an engine may use a different read path for snapshots.
          if (reader === snapshot) await engine.write([put('a', 'later')]);
        }
      });

      it('are never left out of a count', async () => {
        const count = { ...range, limit: COUNT - 500, value: bytes(''), isCount: true };
        await expect(snapshot.range(count)).rejects.toMatchObject(corruption);
      });

      it.each([1, 100])('are never left out of reverse pages of %i rows', async (limit) => {
        const readAll = async (reader: Pick<EngineSnapshot, 'range'>, seen: string[]): Promise<void> => {
          for (let lt = range.lt; ;) {
            const page = await reader.range({ ...range, limit, lt, reverse: true });
            if (page.length === 0) return;
            seen.push(...keysOf(page));
            lt = page.at(-1)!.key;
          }
        };
        for (const reader of [engine, snapshot, snapshot]) {
          const seen: string[] = [];
          await expect(readAll(reader, seen)).rejects.toMatchObject(corruption);
          expect(seen).toEqual(seen.map((_, i) => numbered(COUNT - 1 - i)));
          if (reader === snapshot) await engine.write([put('a', 'later')]);
        }
      });

      it('do not affect pages before or after them', async () => {
        expect(await snapshot.range({ ...range, limit: 100 })).toHaveLength(100);
        expect(await snapshot.range({ ...range, gte: bytes(numbered(COUNT - 100)) })).toHaveLength(100);
        expect(await engine.range({ ...range, gte: bytes(numbered(COUNT - 100)), limit: 50 })).toHaveLength(50);
      });
    });

    describe('persistence', () => {
      it('keeps flushed and unflushed writes across a clean restart', async () => {
        await engine.write([put('a', '1'), put('gone', '1')]);
        await engine.flush();
        await engine.write([put('b', '2'), del('gone')]);
        await engine.close();
        engines = await harness.restart();
        engine = await engines.open('shard-1');
        expect(texts(await engine.range(ALL))).toEqual([
          ['a', '1'],
          ['b', '2'],
        ]);
      });

      it('completes pending writes on close and rejects later ones', async () => {
        const writes = Array.from({ length: 20 }, (_, i) => engine.write([put(numbered(i), '1')]));
        await engine.close();
        await Promise.all(writes);
        await expect(engine.write([put('z', '1')])).rejects.toThrow();
        expect(() => engine.get(bytes('a'))).toThrow();
        await engine.close();
        engines = await harness.restart();
        engine = await engines.open('shard-1');
        expect(await engine.range(ALL)).toHaveLength(20);
      });

      it('supports empty and concurrent flushes', async () => {
        await engine.flush();
        await engine.write([put('a', '1')]);
        await Promise.all([engine.flush(), engine.flush(), engine.flush()]);
        await engine.flush();
        expect(engine.get(bytes('a'))).toEqual(bytes('1'));
      });

      it('reclaims deleted ranges and leaves the others alone', async () => {
        await engine.write(Array.from({ length: 500 }, (_, i) => put(numbered(i), 'v'.repeat(100))));
        await engine.write(Array.from({ length: 400 }, (_, i) => del(numbered(i))));
        await engine.reclaim(0);
        expect(await engine.range(ALL)).toHaveLength(100);
        expect(await engine.sizeBytes()).toBeGreaterThan(0);
      });
    });

    describe('multiple engines', () => {
      it('are isolated, listed in order and removable', async () => {
        const other = await engines.open('a-2');
        await engine.write([put('a', 'one')]);
        await other.write([put('a', 'two')]);
        expect(engine.get(bytes('a'))).toEqual(bytes('one'));
        expect(other.get(bytes('a'))).toEqual(bytes('two'));
        expect(await engines.list()).toEqual(['a-2', 'shard-1']);
        await expect(engines.remove('a-2')).rejects.toThrow(/open/);
        await other.close();
        await engines.remove('a-2');
        await engines.remove('a-2');
        await engines.remove('never-there');
        expect(await engines.list()).toEqual(['shard-1']);
        const recreated = await engines.open('a-2');
        expect(await recreated.range(ALL)).toEqual([]);
        await recreated.close();
      });

      it('reject a second open and unsafe names', async () => {
        await expect(engines.open('shard-1')).rejects.toThrow(/already open/);
        for (const name of ['', '..', 'a/b', 'A', '.trash-1', 'a b']) {
          await expect(engines.open(name)).rejects.toThrow(/invalid engine name/);
        }
        await engine.write([put('a', '1')]);
        expect(engine.get(bytes('a'))).toEqual(bytes('1'));
      });
    });
  });
}
