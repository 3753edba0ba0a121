/** Tests how long the log keeps compacted entries for followers, and that it never returns wrong ones. */
import { expect, it } from 'vitest';
import { index, term } from '../../../src/raft/index.ts';
import { entriesOf } from '../../../src/raft/log/segments/stored-group.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { entry, snapshotAt } from '../../contract/log-storage.contract.ts';
import { SimDisk } from '../../support/disk.ts';
import { DrivenLog } from './log-model.ts';

const LAST = 40;
const textOf = (group: number, at: number): string => `${group}/${at}`.padEnd(300, '.');

/** Two groups have written and compacted the same indexes. Group 1 retains them. */
function retaining() {
  const disk = new SimDisk({ random: new SeededRandom('retained') });
  const driven = new DrivenLog(disk, { segmentBytes: 8192, zeroAheadBytes: 1024 });
  const append = (group: number, at: number) => {
    const snapshot = at === 1 ? snapshotAt(0, 0) : null;
    const entries = [entry(at, 1, textOf(group, at))];
    return driven.write([{ kind: 'write', write: { group, hardState: null, snapshot, entries } }]);
  };
  for (let at = 1; at <= LAST; at++) for (const group of [1, 2]) append(group, at);
  driven.log.retain(1, 0, LAST);
  for (const group of [1, 2]) driven.durably({ kind: 'compact', group, to: index(LAST), toTerm: term(1) });
  const segments = (): number => {
    while (driven.log.maintain(4096)) driven.sync();
    return driven.log.stats().segments;
  };
  const read = (from = 1): string[] =>
    entriesOf(driven.log.readRetained(1, from, 1e6)).map(({ data }) => Buffer.from(data).toString());
  return { disk, log: driven.log, append, segments, read };
}

it('deletes segments as the entries in them are released', () => {
  const { log, segments, read } = retaining();
  const all = segments();
  expect(read()).toHaveLength(LAST);
  log.retain(1, LAST / 2, LAST);
  expect(segments()).toBeLessThan(all);
  expect(read(LAST / 2 + 1)).toHaveLength(LAST / 2);
  log.retain(1, LAST, LAST);
  expect(segments()).toBe(1);
});

it('releases them before the disk is so full that clients are rejected', () => {
  const { disk, segments, read } = retaining();
  disk.lowOnSpaceWhile((reserveShare) => reserveShare > 2);
  expect([segments(), read()]).toEqual([1, []]);
});

it('releases them for a write that does not fit', () => {
  const { disk, append, read } = retaining();
  disk.limitTo(disk.usedBytes());
  for (let at = LAST + 1; at <= LAST + 10; at++) expect(append(2, at)).toBe('ok');
  expect(read()).toEqual([]);
});

it('returns no wrong entry, whichever bit is flipped', () => {
  const { disk, read } = retaining();
  const intact = Array.from({ length: LAST }, (_, i) => textOf(1, i + 1));
  const name = disk.list()[0]!;
  const from = disk.contents(name).indexOf(textOf(1, 2));
  for (let byte = from; byte < from + 900; byte++) {
    // These two bits turn one group's id into the other's.
    for (const bit of [0, 1]) disk.flipBit(name, byte, bit);
    const found = read();
    expect(found).toEqual(intact.slice(0, found.length));
    for (const bit of [0, 1]) disk.flipBit(name, byte, bit);
  }
  expect(read()).toEqual(intact);
});
