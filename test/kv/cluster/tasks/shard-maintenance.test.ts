import { describe, expect, it } from 'vitest';
import { expiryTask } from '../../../../src/kv/cluster/tasks/expiry-task.ts';
import { ShardMaintenance } from '../../../../src/kv/cluster/tasks/shard-maintenance.ts';
import { forgetTask } from '../../../../src/kv/reshard/migration/forget-task.ts';
import { decodeCommand, type KvCommand } from '../../../../src/kv/storage/store/index.ts';
import type { Replica, ReplicaHost } from '../../../../src/raft/index.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { idleThrottle } from '../../../support/throttle.ts';
import { EVERYTHING, put } from '../../storage/store/support/commands.ts';
import { Machine } from '../../storage/store/support/machine.ts';

/** Runs maintenance for a second and returns what it proposed. Calls `whileSettling` on each wait for the engine. */
async function maintain(shard: Machine, whileSettling: () => Promise<void>): Promise<readonly KvCommand['kind'][]> {
  const scheduler = new SimScheduler();
  const proposed: KvCommand['kind'][] = [];
  const errors: unknown[] = [];
  const replica = {
    group: 1,
    isReadyLeader: true,
    failure: null,
    machine: shard.machine,
    get applied() {
      return shard.index;
    },
    settled: whileSettling,
    reportReadError: (error: unknown) => errors.push(error),
    propose: (data: Buffer, { applied }: { applied: (result: unknown, index: number) => void }) => {
      const decoded = decodeCommand(data);
      if ('command' in decoded) proposed.push(decoded.command.kind);
      applied(shard.applyBytes(data), 1);
    },
  };
  const clock = new SimClock(scheduler);
  const host = { groups: () => [1], get: () => replica as unknown as Replica } as unknown as ReplicaHost;
  const maintenance = new ShardMaintenance({
    clock,
    host,
    proposalClockOf: () => ({ next: () => shard.nowMs }),
    tasks: [forgetTask(idleThrottle(clock)), expiryTask],
    failed: (error) => errors.push(error),
  });
  maintenance.start();
  await scheduler.runFor(1_000);
  maintenance.close();
  expect(errors).toEqual([]);
  return proposed;
}

describe('ShardMaintenance', () => {
  it('deletes the dirty keys of a finished move', async () => {
    const [shard, move] = [await Machine.create(), { move: 7, slots: EVERYTHING }];
    await shard.run({ kind: 'init', slots: EVERYTHING });
    await shard.run({ kind: 'begin_export', ...move });
    for (let i = 0; i < 1_001; i++) shard.apply(put(`{a}${i}`, 'v'));
    await shard.run({ kind: 'unfreeze', ...move });
    expect(await maintain(shard, async () => {})).toEqual(['forget', 'forget', 'forget', 'forget']);
    expect(shard.machine.nextForgetCommand(1)).toBeNull();
  });

  it('expires keys as fast as clients write them', { tags: 'slow' }, async () => {
    const shard = await Machine.create();
    await shard.run({ kind: 'init', slots: EVERYTHING });
    const left: number[] = [];
    await maintain(shard, async () => {
      await shard.endRound();
      if (left.length === 10) return;
      left.push(shard.machine.servedTotals().keys);
      for (let i = 0; i < 500; i++) shard.apply(put(`${left.length}/${i}`, 'v', { ttlMs: 1 }));
      shard.nowMs++;
      await shard.endRound();
    });
    expect(left.length).toBe(10);
    expect(Math.max(...left)).toBeLessThan(2_000);
  });
});
