/** Invariants about disks and what is kept on them: each must hear what is wrong. */
import { describe, expect, it } from 'vitest';
import { LogReserve } from '../../../src/raft/runtime/snapshot/log-reserve.js';
import { SimDisk } from '../../support/disk.js';
import { DurableLog } from '../../support/durable-log.js';
import { SimRandom } from '../../support/random.js';
import { powerCutFault } from './durability/survives-power-cuts.js';
import { strangeDisk } from './membership/peer-incarnation.js';
import { ReserveIsUsed } from './replication/log-reserve-limit.js';

describe('the disk of a peer', () => {
  it('is the one that was known, if any was', () => {
    const known = new Map([['n2', { address: 'n2:1', incarnation: 'first' }]]);
    expect(strangeDisk(known, 'n2', { kind: 'up', incarnation: 'first' })).toBeNull();
    expect(strangeDisk(known, 'n3', { kind: 'up', incarnation: 'second' })).toBeNull();
    expect(strangeDisk(known, 'n2', { kind: 'up', incarnation: 'second' })).toContain('has known it on first');
  });
});

describe('a reserve of 100 bytes', () => {
  /** Of one that behaves as if it had so many. */
  async function heard(limitBytes: number): Promise<string[]> {
    const failed: string[] = [];
    await new ReserveIsUsed(100, (what) => failed.push(what)).during(async () => {
      const [reserve, one, other] = [new LogReserve(limitBytes), {}, {}];
      reserve.take(one, 60);
      reserve.take(one, 70);
      reserve.take(other, 40);
      reserve.release(one);
      reserve.take(other, 100);
    });
    return failed;
  }

  it('gives so many, no more and no less', async () => {
    expect(await heard(100)).toEqual([]);
    expect(await heard(110)).toEqual([expect.stringContaining('granted 40 bytes, and others keep 70')]);
    expect(await heard(99)).toEqual([expect.stringContaining('refused 100 bytes, and others keep 0')]);
  });
});

describe('a power cut that is imagined', () => {
  it('finds a log that would not open, and leaves its disk as it is', () => {
    const random = new SimRandom(1);
    const disk = new SimDisk({ random });
    expect(powerCutFault(disk, new DurableLog(), random)).toBeNull();
    expect(disk.list()).toEqual([]);
    disk.put('0000000001.wal', Buffer.alloc(10_000));
    expect(powerCutFault(disk, new DurableLog(), random)).toContain('would not open');
  });
});
