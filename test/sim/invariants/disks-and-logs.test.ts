import { describe, expect, it } from 'vitest';
import { LogReserve } from '../../../src/raft/runtime/snapshot/log-reserve.js';
import { SimDisk } from '../../support/disk.js';
import { DurableLog } from '../../support/durable-log.js';
import { SimRandom } from '../../support/random.js';
import { powerCutFault } from './durability/survives-power-cuts.js';
import { strangeDisk } from './membership/peer-incarnation.js';
import { ReserveIsUsed } from './replication/log-reserve-limit.js';

describe('checkPeerIncarnation', () => {
  it('detects a known peer with a different incarnation', () => {
    const known = new Map([['n2', { address: 'n2:1', incarnation: 'first' }]]);
    expect(strangeDisk(known, 'n2', { kind: 'up', incarnation: 'first' })).toBeNull();
    expect(strangeDisk(known, 'n3', { kind: 'up', incarnation: 'second' })).toBeNull();
    expect(strangeDisk(known, 'n2', { kind: 'up', incarnation: 'second' })).toContain('expected first');
  });
});

describe('LogReserveLimit', () => {
  /** Checks a reserve of `limitBytes` against an expected limit of 100. */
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

  it('detects a reserve that grants too much or too little', async () => {
    expect(await heard(100)).toEqual([]);
    expect(await heard(110)).toEqual([expect.stringContaining('granted 40 bytes, and others keep 70')]);
    expect(await heard(99)).toEqual([expect.stringContaining('denied 100 bytes, and others keep 0')]);
  });
});

describe('checkPowerCut', () => {
  it('detects a log that would not open, without changing the disk', () => {
    const random = new SimRandom(1);
    const disk = new SimDisk({ random });
    expect(powerCutFault(disk, new DurableLog(), random)).toBeNull();
    expect(disk.list()).toEqual([]);
    disk.put('0000000001.wal', Buffer.alloc(10_000));
    expect(powerCutFault(disk, new DurableLog(), random)).toContain('would not open');
  });
});
