/**
 * LevelDB passes over deleted rows one by one until it has merged them away. Who reads an earlier state beside writes must not have the event
 * loop do that: heartbeats of every replica of the node would wait.
 */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { AbstractIterator } from 'abstract-level';
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { openLevelEngines } from '../../../../src/kv/store/engine/index.js';
import type { EngineRow, StateEngine } from '../../../../src/raft/index.js';

const DELETED = 300_000;
const BATCH = 5_000;
const END = Buffer.of(0xff);

let directory = '';
let engine: StateEngine;
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'deleted-'));
  engine = await (await openLevelEngines({ directory })).open('shard');
  await engine.write([{ key: Buffer.of(0), value: Buffer.from('kept') }]);
  await engine.flush();
});
afterEach(async () => {
  await engine.close();
  await rm(directory, { recursive: true, force: true });
});

const keyOf = (table: number, i: number): Buffer => Buffer.from([table, i >>> 16, (i >>> 8) & 0xff, i & 0xff]);

async function fill(table: number, count: number, value: Buffer | null): Promise<void> {
  for (let from = 0; from < count; from += BATCH) {
    const length = Math.min(BATCH, count - from);
    await engine.write(Array.from({ length }, (_, i) => ({ key: keyOf(table, from + i), value })));
  }
}

async function fillAndDelete(table: number): Promise<void> {
  await fill(table, DELETED, Buffer.alloc(0));
  await fill(table, DELETED, null);
}

/** The state as it is, two rows a page, after something else has been written; and how long the event loop was at work with it, for each page. */
async function readEarlier(): Promise<{ rows: EngineRow[]; busyMs: number }> {
  const snapshot = engine.snapshot();
  await fill(1, 1, Buffer.from('later'));
  const rows: EngineRow[] = [];
  const before = performance.eventLoopUtilization();
  let pages = 0;
  for (let gte: Buffer = Buffer.of(0); ; pages++) {
    const page = await snapshot.range({ gte, lt: END, limit: 2 });
    if (page.length === 0) break;
    rows.push(...page);
    gte = Buffer.concat([page.at(-1)!.key, Buffer.of(0)]);
  }
  const busyMs = performance.eventLoopUtilization(before).active / pages;
  await snapshot.close();
  return { rows, busyMs };
}

it('deleted rows behind all others do not hold up the event loop for each page', async () => {
  await fill(1, 20, Buffer.from('kept'));
  await fillAndDelete(2);
  const { rows, busyMs } = await readEarlier();
  expect(rows.map(({ value }) => value.toString())).toEqual(Array.from({ length: 21 }, () => 'kept'));
  expect(busyMs).toBeLessThan(30);
});

it('nor do those on which a page ends', async () => {
  await fill(1, 1, Buffer.from('kept'));
  await fillAndDelete(2);
  await fill(3, 2, Buffer.from('kept'));
  const { rows, busyMs } = await readEarlier();
  expect(rows.slice(1).map(({ key }) => key)).toEqual([keyOf(1, 0), keyOf(3, 0), keyOf(3, 1)]);
  expect(busyMs).toBeLessThan(30);
});

it('nor do those before a range that begins where the one before ended', async () => {
  await fill(1, 2, Buffer.from('kept'));
  await fillAndDelete(2);
  await fill(3, 2, Buffer.from('kept'));
  const snapshot = engine.snapshot();
  await fill(1, 1, Buffer.from('later'));
  const before = performance.eventLoopUtilization();
  expect(await snapshot.range({ gte: Buffer.of(1), lt: Buffer.of(2) })).toHaveLength(2);
  expect(await snapshot.range({ gte: Buffer.of(2), lt: Buffer.of(3) })).toHaveLength(0);
  expect(await snapshot.range({ gte: Buffer.of(3), lt: Buffer.of(4) })).toHaveLength(2);
  expect(performance.eventLoopUtilization(before).active).toBeLessThan(60);
  await snapshot.close();
});

it('who asks for more after a last page that was not full seeks no place before deleted rows', async () => {
  await fill(1, 2, Buffer.from('kept'));
  await fill(2, 10, null);
  const seek = vi.spyOn(AbstractIterator.prototype, 'seek');
  onTestFinished(() => seek.mockRestore());
  expect((await readEarlier()).rows).toHaveLength(3);
  const sought = seek.mock.calls.map(([key]) => key as Buffer);
  expect(sought).not.toEqual([]);
  expect(sought.filter((key) => key.compare(keyOf(1, 1)) > 0 && key.compare(keyOf(2, 9)) <= 0)).toEqual([]);
});
