import { expect, it, vi } from 'vitest';
import { DiskProbe } from '../../../src/kv/node/disk-probe.js';
import type { LogStorage, ReplicaHost } from '../../../src/raft/index.js';
import { DiskMonitor } from '../../../src/raft/runtime/disk-monitor.js';
import { SimClock, SimScheduler } from '../../support/clock.js';
import { temporaryDirectory } from '../../support/temporary-directory.js';

it.each([
  ['syncs a file repeatedly while the log is idle', false, 2],
  ['syncs it only once while a log write is waiting, because more could hide a stall', true, 1],
])('%s', async (_, isWaiting, syncs) => {
  const dir = temporaryDirectory();
  const scheduler = new SimScheduler();
  const disk = new DiskMonitor({ full: false }, { full: false });
  if (isWaiting) disk.track('log', new Promise(() => undefined));
  disk.advance(250);
  const clock = new SimClock(scheduler);
  const after = vi.spyOn(clock, 'after');
  const probe = new DiskProbe(dir, dir, clock);
  const record = vi.spyOn(probe.syncDurations, 'record');
  probe.start({ disk } as ReplicaHost, { stats: () => ({ syncs: 0 }) } as LogStorage, vi.fn());
  await scheduler.runFor(2_000);
  await vi.waitUntil(() => after.mock.calls.filter(([delayMs]) => delayMs === 2_000).length === 2, 20_000);
  await scheduler.runFor(2_000);
  await probe.close();
  expect(record).toHaveBeenCalledTimes(syncs);
});
