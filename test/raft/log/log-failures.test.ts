/** Tests the log under I/O errors, full disks, lock contention and process kills. */
import { spawn } from 'node:child_process';
import { readdir, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { type LogStorage, openLogStorage } from '../../../src/raft/index.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { entry, snapshotAt } from '../../contract/log-storage.contract.ts';
import { SimDisk } from '../../support/disk.ts';
import { openInProcessLog } from '../../support/in-process-log.ts';
import { ProcessGone } from '../../support/process-gone.ts';
import { SimLog } from '../../support/sim-log.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { systemClock } from '../transport/system-clock.ts';

const create = (log: LogStorage) => log.append({ group: 1, hardState: null, snapshot: snapshotAt(0, 0), entries: [] });
const append = (log: LogStorage, at: number, bytes = 10) =>
  log.append({ group: 1, hardState: null, snapshot: null, entries: [entry(at, 1, 'x'.repeat(bytes))] });

describe('a failing disk', () => {
  const newDisk = () => new SimDisk({ random: new SeededRandom('failures') });
  const open = (disk: SimDisk) => new SimLog({ disk, clock: systemClock, random: new SeededRandom('log') });

  it('rejects all writes after a failed sync and never retries it', async () => {
    const disk = newDisk();
    const log = open(disk);
    await create(log);
    const onFailure = vi.fn();
    log.onFailure(onFailure);
    disk.failNextSync(new Error('EIO: i/o error, fdatasync'));
    const flying = append(log, 1);
    const outcome = expect(flying).rejects.toThrow('EIO: i/o error, fdatasync');
    await new Promise((resolve) => setImmediate(resolve));
    const waiting = append(log, 2);
    await expect(waiting).rejects.toThrow('EIO: i/o error, fdatasync');
    await outcome;
    const syncs = disk.syncs;
    await expect(append(log, 3)).rejects.toThrow('EIO: i/o error, fdatasync');
    await expect(log.remove(1)).rejects.toThrow('EIO: i/o error, fdatasync');
    expect(onFailure).toHaveBeenCalledTimes(1);
    expect(onFailure).toHaveBeenCalledWith(expect.objectContaining({ message: 'EIO: i/o error, fdatasync' }));
    await log.close();
    expect(disk.syncs).toBe(syncs);
  });

  it('never empties the directory while recreating an unused log', async () => {
    const disk = newDisk();
    // Left by a process that died while it created the log.
    disk.put('0000000001.wal', Buffer.alloc(0));
    const without: string[] = [];
    for (const name of ['create', 'open', 'remove', 'syncDirectory'] as const) {
      const step = disk[name].bind(disk) as (...names: string[]) => never;
      disk[name] = ((...names: string[]) => {
        const result = step(...names);
        if (disk.list().length === 0) without.push(`${name} ${names}`);
        return result;
      }) as never;
    }
    for (const how of ['kill', 'crash'] as const) {
      disk[how]();
      const log = open(disk);
      expect(log.fresh).toBe(false);
      await log.close();
    }
    expect(without).toEqual([]);
  });

  const small = (disk: SimDisk): LogStorage =>
    openInProcessLog({
      files: disk.view(),
      segmentBytes: 64 * 1024,
      zeroAheadBytes: 32 * 1024,
      salt: Buffer.alloc(8),
      schedule: (_step, run) => void setImmediate(run),
    });

  it('makes recovered entries durable after a failed sync', async () => {
    const disk = newDisk();
    const first = small(disk);
    await create(first);
    // Larger than a disk block, so that neighbouring writes do not sync the whole entry.
    await append(first, 1, 10_000);
    disk.failNextSync(new Error('EIO: i/o error, fdatasync'));
    await expect(append(first, 2, 10_000)).rejects.toThrow('EIO');
    await first.close();
    disk.kill();
    // Entry 2 is recovered from the page cache, and Raft now treats it as durable.
    const second = small(disk);
    expect(second.recovered().get(1)?.entries.length).toBe(2);
    for (const at of [3, 4]) await append(second, at, 10_000);
    await second.close();
    disk.crash();
    const third = small(disk).recovered().get(1);
    expect({ corruption: third?.corruption, entries: third?.entries.length }).toEqual({ corruption: null, entries: 4 });
  });

  it('recovers from a power loss at any step of creating a log', () => {
    for (let seed = 0; seed < 300; seed++) {
      const disk = new SimDisk({ random: new SeededRandom(seed) });
      disk.interrupt({ after: seed % 10, fromNextFile: false, die: () => disk.crash() });
      try {
        small(disk);
        disk.crash();
      } catch (error) {
        expect(error).toBeInstanceOf(ProcessGone);
      }
      expect(small(disk).recovered().size).toBe(0);
    }
  });

  it('tolerates a deleted segment reappearing after a power loss', async () => {
    let cases = 0;
    for (let seed = 0; seed < 20; seed++) {
      const disk = new SimDisk({ random: new SeededRandom(seed) });
      const first = small(disk);
      await create(first);
      await append(first, 1, 40_000);
      // Crash right after creating the next segment.
      disk.interrupt({ after: 1, fromNextFile: true, die: () => disk.crash() });
      await expect(append(first, 2, 40_000)).rejects.toThrow(ProcessGone);
      if (disk.list().length === 1) continue;
      cases++;
      // Recovery deletes the empty segment and is killed before syncing the directory.
      disk.interrupt({ after: 1, fromNextFile: true, die: () => disk.kill() });
      expect(() => small(disk)).toThrow(ProcessGone);
      const third = small(disk);
      expect(third.recovered().get(1)?.entries.length).toBe(1);
      await append(third, 2);
      disk.crash();
      const found = small(disk).recovered().get(1);
      expect({ corruption: found?.corruption, entries: found?.entries.length }).toEqual({
        corruption: null,
        entries: 2,
      });
    }
    expect(cases).toBeGreaterThan(5);
  });

  it('blocks writes on a full disk and completes them in order later', async () => {
    const disk = newDisk();
    const log = open(disk);
    await create(log);
    const onFailure = vi.fn();
    log.onFailure(onFailure);
    disk.limitTo(disk.usedBytes());
    const settled: number[] = [];
    const big = append(log, 1, 20_000).then(() => settled.push(1));
    await vi.waitFor(() => expect(log.full).toBe(true), 20_000);
    const small = append(log, 2).then(() => settled.push(2));
    expect(settled).toEqual([]);
    disk.limitTo(Number.POSITIVE_INFINITY);
    await Promise.all([big, small]);
    expect(log.full).toBe(false);
    expect(settled).toEqual([1, 2]);
    expect(onFailure).not.toHaveBeenCalled();
    disk.crash();
    expect(
      open(disk)
        .recovered()
        .get(1)
        ?.entries.map((e) => e.data.length),
    ).toEqual([20_000, 10]);
  });

  it('keeps acknowledged writes after a power loss on a full disk', async () => {
    const disk = newDisk();
    const log = open(disk);
    await create(log);
    await append(log, 1);
    disk.limitTo(disk.usedBytes() + 700);
    void append(log, 2, 20_000);
    await vi.waitFor(() => expect(log.full).toBe(true), 20_000);
    disk.crash();
    disk.limitTo(Number.POSITIVE_INFINITY);
    const found = open(disk).recovered().get(1);
    expect(found?.corruption).toBeNull();
    expect(found?.entries.length).toBe(1);
  });

  it('rejects blocked writes on close', async () => {
    const disk = newDisk();
    const log = open(disk);
    await create(log);
    disk.limitTo(disk.usedBytes());
    const outcome = expect(append(log, 1, 20_000)).rejects.toMatchObject({ name: 'LogClosed' });
    await vi.waitFor(() => expect(log.full).toBe(true), 20_000);
    await log.close();
    await outcome;
    expect(open(disk).recovered().get(1)?.entries).toEqual([]);
  });
});

describe('a log in a directory', { tags: 'slow' }, () => {
  let directory: string;

  beforeEach(() => {
    directory = temporaryDirectory();
  });

  it('locks the directory until it is closed', async () => {
    const log = await openLogStorage({ directory });
    const second = openLogStorage({ directory });
    await expect(second).rejects.toMatchObject({ name: 'LogLocked', message: expect.stringContaining(directory) });
    await log.close();
    const third = await openLogStorage({ directory });
    await third.close();
  });

  it('recreates a corrupt lock database', async () => {
    const log = await openLogStorage({ directory });
    await create(log);
    await log.close();
    const lock = join(directory, 'lock');
    for (const name of await readdir(lock)) await writeFile(join(lock, name), 'rotten');
    const again = await openLogStorage({ directory });
    expect(again.recovered().size).toBe(1);
    await expect(openLogStorage({ directory })).rejects.toMatchObject({ name: 'LogLocked' });
    await again.close();
  });

  it('reports a worker I/O error once and rejects all writes', async () => {
    const log = await openLogStorage({ directory, segmentBytes: 8192 });
    const onFailure = vi.fn();
    log.onFailure(onFailure);
    await create(log);
    // Occupy the name of the next segment.
    await writeFile(join(directory, '0000000002.wal'), 'not a segment');
    await append(log, 1, 4000);
    const outcome = expect(append(log, 2, 4000)).rejects.toMatchObject({ code: 'EEXIST' });
    await outcome;
    await expect(append(log, 3)).rejects.toMatchObject({ code: 'EEXIST' });
    expect(onFailure).toHaveBeenCalledTimes(1);
    await log.close();
    const again = await openLogStorage({ directory, segmentBytes: 8192 });
    expect(again.recovered().get(1)?.entries.length).toBe(1);
    await again.close();
  });

  it('reports corruption on open and releases the lock', async () => {
    const log = await openLogStorage({ directory });
    await create(log);
    await log.close();
    const [segment] = (await readdir(directory)).filter((name) => name.endsWith('.wal'));
    await writeFile(join(directory, '0000000002.wal'), '');
    await writeFile(join(directory, segment!), Buffer.alloc(4096));
    const broken = openLogStorage({ directory });
    await expect(broken).rejects.toMatchObject({ name: 'LogCorrupt', message: expect.stringContaining(directory) });
    await Promise.all((await readdir(directory)).filter((n) => n.endsWith('.wal')).map((n) => rm(join(directory, n))));
    const fresh = await openLogStorage({ directory });
    expect(fresh.recovered().size).toBe(0);
    await fresh.close();
  });

  it('keeps acknowledged writes and releases the lock after kill -9', async () => {
    const script = fileURLToPath(new URL('./hold-log.mts', import.meta.url));
    const child = spawn(process.execPath, [script, directory], {
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    let acknowledged = 0;
    for await (const line of createInterface({ input: child.stdout })) {
      acknowledged = Number(line);
      if (acknowledged === 200) {
        await expect(openLogStorage({ directory })).rejects.toMatchObject({ name: 'LogLocked' });
        child.kill('SIGKILL');
      }
    }
    const log = await openLogStorage({ directory });
    const entries = log.recovered().get(1)?.entries ?? [];
    expect(acknowledged).toBeGreaterThanOrEqual(200);
    expect(entries.length).toBeGreaterThanOrEqual(acknowledged);
    expect(entries.every((e, i) => Buffer.from(e.data).toString() === `entry ${i + 1}`)).toBe(true);
    await log.close();
  });
});
