import { setImmediate } from 'node:timers/promises';
import { expect, it, vi } from 'vitest';
import { DiskProbe } from '../../../src/kv/node/disk-probe.ts';
import type { LogStorage, ReplicaHost } from '../../../src/raft/index.ts';
import { DiskMonitor } from '../../../src/raft/runtime/disk-monitor.ts';
import { SimClock, SimScheduler } from '../../support/clock.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

it.each([
  ['syncs a file repeatedly while the log is idle', false, 2],
  ['syncs it only once while a log write is waiting, because more could hide a stall', true, 1],
])('%s', async (_, isWaiting, syncs) => {
  const dir = temporaryDirectory();
  const scheduler = new SimScheduler();
  const disk = new DiskMonitor({ full: false }, { full: false });
  if (isWaiting) void disk.track('log', new Promise(() => undefined));
  disk.advance(250);
  const clock = new SimClock(scheduler);
  const track = vi.spyOn(disk, 'track');
  const probe = new DiskProbe(dir, dir, clock);
  const record = vi.spyOn(probe.syncDurations, 'record');
  probe.start({ disk } as ReplicaHost, { stats: () => ({ syncs: 0 }) } as LogStorage, vi.fn());
  await scheduler.runFor(2_000);
  await Promise.all(track.mock.results.map(({ value }) => value));
  await setImmediate();
  await scheduler.runFor(2_000);
  await probe.close();
  expect(record).toHaveBeenCalledTimes(syncs);
});

it.each([
  ['once a second while the log is idle', { freeBytes: 2 ** 40, isWriting: false, reads: 2 }],
  ['every 100 ms while the log is written', { freeBytes: 2 ** 40, isWriting: true, reads: 15 }],
  ['every 100 ms while little is left', { freeBytes: 2 ** 29, isWriting: false, reads: 15 }],
])('reads the free space %s', async (_, { freeBytes, isWriting, reads }) => {
  const dir = temporaryDirectory();
  const scheduler = new SimScheduler();
  const disk = new DiskMonitor({ full: false }, { full: false });
  const track = vi.spyOn(disk, 'track');
  const probe = new DiskProbe(dir, dir, new SimClock(scheduler));
  const stats = () => ({ syncs: isWriting ? scheduler.nowMs : 0 });
  probe.start({ disk } as ReplicaHost, { stats } as LogStorage, vi.fn());
  while (scheduler.nowMs < 1_500) {
    probe.space = { totalBytes: 2 ** 41, freeBytes };
    await scheduler.runFor(100);
    await Promise.all(track.mock.results.map(({ value }) => value));
    await setImmediate();
  }
  await probe.close();
  expect(track).toHaveBeenCalledTimes(reads);
});
