/** Scaled down: 1,000 small keys at 1 KiB/s stand for a million at the minimum rate of 1 MiB/s. */
import { expect, it } from 'vitest';
import { ScanJob } from '../../../../src/kv/maintenance/verify/scan-job.ts';
import { ShardVerification } from '../../../../src/kv/maintenance/verify/shard-verification.ts';
import type { Replica } from '../../../../src/raft/index.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { idleThrottle } from '../../../support/throttle.ts';
import { EVERYTHING, put } from '../../storage/store/support/commands.ts';
import { Machine } from '../../storage/store/support/machine.ts';

/** Verifies a shard of 1,000 keys. Returns the outcome, and when the scan and the run ended. */
async function verify(bytesPerS: number) {
  const shard = await Machine.create();
  await shard.run({ kind: 'init', slots: EVERYTHING });
  for (let i = 0; i < 1_000; i++)
    await shard.run(put(`session:${i}:`.padEnd(100, 'x'), 'value', { ttlMs: 86_400_000 }));
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  const replica = { engine: {}, machine: shard.machine, applied: 2_000 } as unknown as Replica;
  const host = { get: () => replica, failed: () => undefined };
  let job: ScanJob | null = null;
  const task = {
    shard: 1,
    nodes: ['n1'],
    checkpointId: 't',
    records: true,
    gone: [],
    bytesPerS,
    giveUpMs: 1e9,
  };
  const run = new ShardVerification(task, {
    clock,
    isDown: () => false,
    proposeCheckpoint: async () => {
      await shard.run({ kind: 'mark', checkpointId: 't' });
      return 1_500;
    },
    send: async (_node, call) => {
      if (call.op === 'prepare') job ??= new ScanJob({ clock, host, throttle: idleThrottle(clock), request: call });
      if (call.op === 'release') job?.release();
      return call.op === 'prepare' ? { kind: 'ready' } : job!.status(null);
    },
  });
  let over = false;
  let scannedMs = Number.POSITIVE_INFINITY;
  void run.run().then(() => {
    over = true;
  });
  const startedMs = clock.monotonicMs();
  await scheduler.runWhile(() => {
    if (job?.status(null).kind === 'read') scannedMs = Math.min(scannedMs, clock.monotonicMs() - startedMs);
    return !over;
  }, 3_600_000);
  return { replica: run.view().replicas[0], scannedMs, endedMs: clock.monotonicMs() - startedMs };
}

it('does not mistake a slow scan of index rows for a stall', async () => {
  expect((await verify(1_024)).replica).toMatchObject({ state: 'read', detail: null });
});

it('ends soon after the scan', async () => {
  const { scannedMs, endedMs } = await verify(256 * 1_024);
  expect(scannedMs).toBeGreaterThan(1_000);
  expect(endedMs).toBeLessThanOrEqual(1.1 * scannedMs);
});
