import { describe, expect, it } from 'vitest';
import { expiryTask } from '../../../../src/kv/cluster/replica/expiry-task.js';
import { ShardMaintenance } from '../../../../src/kv/cluster/replica/shard-maintenance.js';
import { purgeTask } from '../../../../src/kv/reshard/migration/purge-task.js';
import { decodeCommand, type KvCommand } from '../../../../src/kv/storage/store/index.js';
import type { Replica, ReplicaHost } from '../../../../src/raft/index.js';
import { SimClock, SimScheduler } from '../../../support/clock.js';
import { idleThrottle } from '../../../support/throttle.js';
import { EVERYTHING, put } from '../../storage/store/support/commands.js';
import { Machine } from '../../storage/store/support/machine.js';
import { exportAll, importPages, keysIn } from '../../storage/store/support/moves.js';

const SLOTS = [[100, 100]] as const;

/** A shard with the records of an aborted import. */
async function withLeftovers(): Promise<Machine> {
  const [owner, shard] = [await Machine.create(), await Machine.create()];
  await owner.run({ kind: 'init', slots: EVERYTHING });
  for (const key of keysIn(SLOTS, 9)) await owner.run(put(key, 'v'));
  await owner.run({ kind: 'begin_export', move: 7, slots: SLOTS });
  await importPages(shard, 7, SLOTS, await exportAll(owner, SLOTS));
  await shard.run({ kind: 'abort_import', move: 7, slots: SLOTS });
  // Establishes that nothing expires, so that only the purge waits for the engine.
  expect(await shard.machine.nextExpireCommand(shard.nowMs, 1)).toBeNull();
  return shard;
}

/** Runs maintenance for a second and returns what it proposed. Calls `whileSettling` on each wait for the engine. */
async function maintain(shard: Machine, whileSettling: () => Promise<void>): Promise<readonly KvCommand['kind'][]> {
  const scheduler = new SimScheduler();
  const proposed: KvCommand['kind'][] = [];
  const errors: unknown[] = [];
  const replica = {
    group: 1,
    isReadyLeader: true,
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
    tasks: [purgeTask(idleThrottle(clock)), expiryTask],
    failed: (error) => errors.push(error),
  });
  maintenance.start();
  await scheduler.runFor(1_000);
  maintenance.close();
  expect(errors).toEqual([]);
  return proposed;
}

describe('ShardMaintenance', () => {
  it('purges an aborted import', async () => {
    const shard = await withLeftovers();
    expect(await maintain(shard, async () => {})).toEqual(['forget', 'purge']);
    expect(shard.machine.purged(SLOTS)).toBe(true);
  });

  it('does not count records twice after an unflushed concurrent purge', async () => {
    const shard = await withLeftovers();
    const other = (await shard.machine.scanForPurge(7, SLOTS).next(4))!;
    let settlings = 0;
    await maintain(shard, async () => {
      if (settlings++ === 0) shard.apply(other);
      else await shard.endRound();
    });
    await shard.endRound();
    expect(shard.machine.purged(SLOTS)).toBe(true);
    expect((await shard.dump()).filter((row) => /^1[0-4]/.test(row))).toEqual([]);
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
