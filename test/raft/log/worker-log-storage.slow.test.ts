/** Tests that the log worker reclaims space under load and on a full disk, in real time. */
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { index, LogFullError, type LogStorage, openLogStorage, term } from '../../../src/raft/index.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { entry, snapshotAt } from '../../contract/log-storage.contract.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

describe('LogStorage disk use', () => {
  let directory: string;
  let log: LogStorage;

  beforeEach(() => {
    directory = temporaryDirectory();
  });

  afterEach(() => log.close());

  const KIB = 1024;
  const GROUPS = 24;
  async function openFaulty(syncMs: number, capacityBytes: number): Promise<LogStorage> {
    await writeFile(join(directory, 'faults.json'), JSON.stringify({ syncMs, capacityBytes }));
    const workerUrl = new URL('./faulty-worker.mjs', import.meta.url);
    return openLogStorage({ directory, segmentBytes: 64 * KIB, zeroAheadBytes: 16 * KIB, workerUrl });
  }
  const create = (group: number) => log.append({ group, hardState: null, snapshot: snapshotAt(0, 0), entries: [] });
  const write = (group: number, at: number, bytes: number) =>
    log.append({ group, hardState: null, snapshot: null, entries: [entry(at, 1, 'x'.repeat(bytes))] });

  /** Keeps the log busy with staggered writers that retain three entries each. Returns the peak segment count. */
  async function busy(writesEach: number): Promise<number> {
    let peak = 0;
    const random = new SeededRandom('busy');
    await Promise.all(
      Array.from({ length: GROUPS }, async (_, group) => {
        await create(group);
        for (let at = 1; at <= writesEach; at++) {
          await write(group, at, 4 * KIB);
          if (at > 3) log.compact(group, index(at - 3), term(1));
          peak = Math.max(peak, log.stats().segments);
          await new Promise((resolve) => setTimeout(resolve, random.next() * 6));
        }
      }),
    );
    return peak;
  }

  it('waits for space if overwriting preallocated zeros needs some, and can be closed meanwhile', async () => {
    log = await openFaulty(0, 1024 * KIB);
    const marker = join(directory, 'copy-on-write');
    await create(1);
    await writeFile(marker, '');
    const written = write(1, 1, 100);
    await expect.poll(() => log.full, { timeout: 10_000 }).toBe(true);
    await rm(marker);
    await written;
    await writeFile(marker, '');
    const dropped = write(1, 2, 100).catch((error: Error) => error.name);
    await expect.poll(() => log.full, { timeout: 10_000 }).toBe(true);
    await log.close();
    expect(await dropped).toBe('LogClosed');
    await rm(marker);
    log = await openFaulty(0, 1024 * KIB);
    expect(log.recovered().get(1)).toMatchObject({ corruption: null, entries: { length: 1 } });
  });

  it('frees the memory of large batches that alternate with many small frames', async () => {
    log = await openFaulty(0, 4096 * 1024 * KIB);
    await create(1);
    const large = entry(1, 1, 'x'.repeat(6 * 1024 * KIB));
    const before = process.memoryUsage.rss();
    let growth = 0;
    for (let at = 1; at < 150; at += 3) {
      await log.append({ group: 1, hardState: null, snapshot: null, entries: [{ ...large, index: index(at) }] });
      log.compact(1, index(at), term(1));
      for (let i = 0; i < 300; i++) log.shrink();
      await write(1, at + 1, 1);
      await write(1, at + 2, 1);
      growth = Math.max(growth, process.memoryUsage.rss() - before);
    }
    // Half of what was written.
    expect(growth).toBeLessThan(150 * 1024 * KIB);
  });

  it('reclaims segments under continuous load', async () => {
    log = await openFaulty(3, 1024 * 1024 * KIB);
    const peak = await busy(120);
    expect(peak).toBeGreaterThan(1);
    // About 200 segments were filled, with 7 live at a time.
    expect(peak).toBeLessThan(40);
  });

  it('rejects with LogFullError if there is no space to open the log', async () => {
    await expect(openFaulty(0, 0)).rejects.toBeInstanceOf(LogFullError);
    log = await openFaulty(0, 4096 * KIB);
  });

  it('shrinks without further writes', async () => {
    log = await openFaulty(0, 4096 * KIB);
    await create(1);
    await write(1, 1, 50 * KIB);
    log.compact(1, index(1), term(1));
    log.shrink();
    await vi.waitUntil(() => log.stats().bytes < 4 * KIB, { timeout: 10_000 });
  });

  it('keeps writing on a disk with little spare capacity', async () => {
    log = await openFaulty(3, 4096 * KIB);
    await busy(120);
    expect(log.full).toBe(false);
  });

  it('recovers from a disk full of obsolete segments', async () => {
    log = await openFaulty(20, 2048 * KIB);
    await create(1);
    let last = 0;
    for (let written = 0; written < 1600; written += 100) await write(1, ++last, 100 * KIB);
    const before = log.stats().segments;
    expect(before).toBeGreaterThan(5);
    log.compact(1, index(last), term(1));
    const small = write(1, last + 1, 10);
    // This write is queued during the previous sync and needs several segments of space.
    await new Promise((resolve) => setImmediate(resolve));
    const big = write(1, last + 2, 1000 * KIB);
    await Promise.all([small, big]);
    expect(log.full).toBe(false);
    await vi.waitFor(() => expect(log.stats().segments).toBeLessThan(3), 10_000);
  });

  it('processes a compaction queued behind blocked writes', async () => {
    log = await openFaulty(0, 2048 * KIB);
    await create(1);
    let last = 0;
    for (let written = 0; written < 1600; written += 100) await write(1, ++last, 100 * KIB);
    const compactable = last;
    const waiting = [write(1, ++last, 1000 * KIB)];
    await vi.waitFor(() => expect(log.full).toBe(true), 20_000);
    // More data than fits in the ring, or on the disk even after the compaction.
    const others = Array.from({ length: 6 }, (_, group) => group + 2);
    waiting.push(...others.map(create));
    waiting.push(...others.map((group) => write(group, 1, 1500 * KIB)));
    const outcome = Promise.allSettled(waiting);
    await new Promise((resolve) => setImmediate(resolve));
    log.compact(1, index(compactable), term(1));
    await vi.waitFor(() => expect(log.stats().segments).toBeLessThan(3), 10_000);
    await log.close();
    expect(new Set((await outcome).map(({ status }) => status))).toEqual(new Set(['rejected']));
  });
});
