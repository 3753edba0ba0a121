/** Shows each durability invariant a violation, to prove that it can fail. */
import { describe, expect, it } from 'vitest';
import { SeededRandom } from '../../../../src/seeded-random.ts';
import { SimDisk } from '../../../support/disk.ts';
import { DurableLog } from '../../../support/durable-log.ts';
import { check, view } from '../stubs.ts';
import { AppliedIsDurable } from './applied-is-durable.ts';
import { DurableMajority } from './durable-majority.ts';
import { StableIsDurable } from './stable-is-durable.ts';
import { checkPowerCut } from './survives-power-cuts.ts';

describe('StableIsDurable', () => {
  it('detects an entry marked stable by the sync of the entry it replaced', () => {
    const seen = view({ applied: 5, lastIndex: 9, status: () => ({ firstIndex: 8, stableIndex: 8 }), termAt: () => 3 });
    const onDisk = (held: number) => new StableIsDurable((_node, _group, _index, term) => term === held);
    expect(check(onDisk(3), seen)).toBeNull();
    expect(check(onDisk(2), seen)).toMatch(/n1 marks entry 8 of s1, of term 3, stable/);
  });

  it('ignores a snapshot that replaces a longer log', () => {
    const seen = view({ applied: 5, lastIndex: 8, status: () => ({ firstIndex: 9, stableIndex: 8 }), termAt: () => 3 });
    expect(check(new StableIsDurable(() => false), seen)).toBeNull();
  });
});

describe('DurableMajority', () => {
  const voters = ['n1', 'n2', 'n3'].map((node, i) => ({ id: i + 1, node }));
  const outgoing = ['n3', 'n4', 'n5'].map((node, i) => ({ id: i + 3, node }));
  const leader = (commit: number, conf: object) =>
    view({ role: 'leader', commit, termAt: () => 4, conf: { voters, outgoing: [], ...conf } });
  const held = (nodes: readonly string[]) =>
    new DurableMajority((node, _group, at, term) => nodes.includes(node) && at === 9 && term === 4);

  it('accepts two of three, and a majority of each half', () => {
    expect(check(held(['n1', 'n3']), leader(9, {}))).toBeNull();
    expect(check(held(['n1', 'n3', 'n4']), leader(9, { outgoing }))).toBeNull();
  });

  it('detects a minority, also in one half of a joint configuration', () => {
    expect(check(held(['n2']), leader(9, {}))).toMatch(/committed entry 9 of s1, durable on n2 only/);
    expect(check(held(['n1', 'n2']), leader(9, { outgoing }))).toMatch(/durable on no node only/);
  });

  it('uses the configuration at commit time, and ignores inherited commits', () => {
    const four = { voters: [...voters, { id: 4, node: 'n4' }], outgoing: [] };
    const replica = { role: 'leader', commit: 8, termAt: () => 4, conf: { voters, outgoing: [] } };
    const invariant = held(['n1', 'n2']);
    expect(check(new DurableMajority(() => true), view(replica))).toBeNull();
    const growing = { ...replica };
    const seen = view(growing);
    expect(check(invariant, seen)).not.toBeNull();
    // Entry 9 adds a fourth voter, after which two are no longer a majority.
    Object.assign(growing, { commit: 9, conf: four });
    expect(check(invariant, seen)).toBeNull();
    const successor = { ...replica, role: 'follower', commit: 9, conf: four };
    const elected = view(successor);
    expect(check(invariant, elected)).toBeNull();
    successor.role = 'leader';
    expect(check(invariant, elected)).toBeNull();
  });
});

describe('AppliedIsDurable', () => {
  const applied = (at: number) => view({ applied: at, termAt: (i: number) => (i < 7 ? null : 4) });
  const upTo = (last: number) =>
    new AppliedIsDurable((node, group, at, term) => node === 'n1' && group === 1 && at <= last && term === 4);

  it('accepts durable and compacted entries', () => {
    expect(check(upTo(9), applied(9))).toBeNull();
    expect(check(upTo(0), applied(6))).toBeNull();
  });

  it('detects an entry applied before it is synced', () => {
    const invariant = upTo(9);
    expect(check(invariant, applied(9))).toBeNull();
    expect(check(invariant, applied(10))).toMatch(/n1 has applied entry 10 of s1, of term 4, which its disk may lose/);
  });
});

describe('checkPowerCut', () => {
  it('detects a log that would not open, without changing the disk', () => {
    const random = new SeededRandom(1);
    const disk = new SimDisk({ random });
    expect(checkPowerCut(disk, new DurableLog(), random)).toBeNull();
    expect(disk.list()).toEqual([]);
    disk.put('0000000001.wal', Buffer.alloc(10_000));
    expect(checkPowerCut(disk, new DurableLog(), random)).toContain('would not open');
  });
});
