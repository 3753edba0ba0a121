/** Tests loading rows from an engine whose reads complete only when the test allows. */
import { setImmediate as turn } from 'node:timers/promises';
import { expect, it, vi } from 'vitest';
import { isUnreadable, type StateEngine } from '../../../../src/raft/index.ts';
import { RowCache } from '../../../../src/raft/runtime/apply/row-cache.ts';
import { RowReader } from '../../../../src/raft/runtime/apply/row-reader.ts';

const MIB = 1024 * 1024;
const [A, B, OLD, NEW] = [Buffer.from('a'), Buffer.from('b'), Buffer.from('old'), Buffer.from('new')];
const keys = (count: number): Buffer[] => Array.from({ length: count }, (_, i) => Buffer.from(`${i}`));

function open(cacheBytes: number, stored = OLD) {
  const pending: (() => void)[] = [];
  const get = vi.fn(() => stored);
  const getMany = vi.fn((rows: unknown[]) => new Promise((done) => pending.push(() => done(rows.map(() => stored)))));
  const reader = new RowReader({ get, getMany } as unknown as StateEngine, new RowCache(cacheBytes), () => undefined);
  const finish = async (): Promise<void> => {
    for (await turn(); pending.length > 0; await turn()) pending.shift()!();
  };
  return { reader, get, getMany, finish };
}

it('loads the rows of one turn in one call, each once', async () => {
  const { reader, get, getMany, finish } = open(10_000);
  for (const key of [A, B, A]) reader.prefetch(key);
  await Promise.all([reader.newPins().add([B]), finish()]);
  expect([reader.get(A), reader.get(B)]).toEqual([OLD, OLD]);
  expect(getMany.mock.calls).toEqual([[[A, B]]]);
  expect(get).not.toHaveBeenCalled();
});

it.each([NEW, null])('prefers a write during the load to the loaded value: %s', async (value) => {
  const { reader, finish } = open(10_000);
  reader.prefetch(A);
  await turn();
  reader.written(A, reader.hashOf(A), value);
  await finish();
  expect(reader.get(A)).toEqual(value ?? undefined);
});

it('pins a row without a cache until its last reader releases it', async () => {
  const { reader, get, finish } = open(0);
  const pinSets = [reader.newPins(), reader.newPins()];
  await Promise.all([...pinSets.map((pins) => pins.add([A])), finish()]);
  for (const [blockingReads, pins] of pinSets.entries()) {
    pins.release();
    reader.get(A);
    expect(get).toHaveBeenCalledTimes(blockingReads);
  }
});

it('loads the rows of a query one after the other', async () => {
  const { reader, get, getMany, finish } = open(0);
  const pins = reader.newPins();
  while (pins.attempt(() => reader.peek(reader.peek(A, () => [B])!)) !== null) await finish();
  expect(getMany.mock.calls).toEqual([[[A, B]], [[OLD]]]);
  expect(get).not.toHaveBeenCalled();
});

it('bounds the large rows in flight and in memory', async () => {
  const { reader, get, getMany, finish } = open(0, Buffer.alloc(MIB));
  const pins = reader.newPins();
  await Promise.all([pins.add(keys(72)), finish()]);
  expect(getMany.mock.calls.map(([rows]) => rows.length)).toEqual([32, 8, 8, 8, 8, 8]);
  expect(pins.attempt(() => keys(72).map((key) => reader.peek(key)))).toBeNull();
  expect(get).toHaveBeenCalledTimes(72 - 16);
});

it('loads rows that are expected to be large four at a time, without delaying the others', async () => {
  const { reader, getMany, finish } = open(0, Buffer.alloc(MIB));
  reader.expectLarge((key) => key !== A);
  await Promise.all([reader.newPins().add([...keys(10), A]), finish()]);
  expect(getMany.mock.calls.map(([rows]) => rows.length)).toEqual([4, 1, 4, 2]);
});

it('reports a failed load to its readers, and caches nothing', async () => {
  const { reader, getMany } = open(10_000);
  getMany.mockRejectedValue(new Error('EIO'));
  reader.prefetch(B);
  await expect(reader.newPins().add([A])).rejects.toSatisfy(isUnreadable);
  expect(reader.isCached(B)).toBe(false);
});

it('loads the rows of the log before those of earlier queries, also one that a query has asked for', async () => {
  const { reader, getMany, finish } = open(0, Buffer.alloc(MIB));
  reader.expectLarge(() => true);
  const loads = [reader.newPins().add([...keys(100), A]), reader.newPins('log').add([A, B])];
  const callsAtLog = loads[1]!.then(() => getMany.mock.calls.length);
  await Promise.all([...loads, finish()]);
  expect(await callsAtLog).toBeLessThan(5);
});
