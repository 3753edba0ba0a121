/** Tests the log's use of disk and memory: segment cleaning, full disks and recovery cost. */
import { describe, expect, it, vi } from 'vitest';
import { index, term } from '../../../src/raft/index.ts';
import { GroupTable } from '../../../src/raft/log/segments/group-table.ts';
import { BATCH_HEADER_BYTES, sealBatch, segmentName } from '../../../src/raft/log/segments/record-codec.ts';
import { encodePreamble } from '../../../src/raft/log/segments/segment-preamble.ts';
import { SegmentedLog } from '../../../src/raft/log/segments/segmented-log.ts';
import { WriteBatcher } from '../../../src/raft/log/write-batcher.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { entry, hard, snapshotAt } from '../../contract/log-storage.contract.ts';
import { SimClock, SimScheduler } from '../../support/clock.ts';
import { SimDisk } from '../../support/disk.ts';
import { SimLog } from '../../support/sim-log.ts';
import { systemClock } from '../transport/system-clock.ts';
import { corruptOf, DrivenLog, differences, type LogOp } from './log-model.ts';

const SEGMENT_BYTES = 8192;
const OPTIONS = { segmentBytes: SEGMENT_BYTES, zeroAheadBytes: 1024 };

const append = (group: number, at: number, bytes: number): LogOp => ({
  kind: 'write',
  write: { group, hardState: null, snapshot: null, entries: [entry(at, 1, 'x'.repeat(bytes))] },
});
const compact = (group: number, to: number): LogOp => ({ kind: 'compact', group, to: index(to), toTerm: term(1) });

function newLog(disk: SimDisk, options = OPTIONS): DrivenLog {
  const driven = new DrivenLog(disk, options);
  for (const group of [1, 2]) {
    driven.durably({
      kind: 'write',
      write: {
        group,
        hardState: hard(5, group, 1),
        snapshot: snapshotAt(0, 0),
        entries: [entry(1, 5, `first of ${group}`)],
      },
    });
  }
  return driven;
}

function maintained(driven: DrivenLog): void {
  while (driven.log.maintain(4096)) driven.sync();
  driven.sync();
}

/** Writes `count` entries to group 1 and keeps only the last few. */
function churn(driven: DrivenLog, from: number, count: number): void {
  for (let at = from; at < from + count; at++) {
    driven.durably(append(1, at, 500), compact(1, Math.max(1, at - 3)));
    maintained(driven);
  }
}

describe('segment cleaning', () => {
  it('bounds disk use and preserves an idle group beside a busy one', { tags: 'slow' }, () => {
    const disk = new SimDisk({ random: new SeededRandom('space') });
    const driven = newLog(disk);
    let peak = 0;
    for (let round = 0; round < 40; round++) {
      churn(driven, 2 + round * 50, 50);
      peak = Math.max(peak, disk.usedBytes());
    }
    expect(peak).toBeLessThan(6 * SEGMENT_BYTES);
    disk.crash();
    const found = new DrivenLog(disk, OPTIONS).found;
    expect(corruptOf(found)).toEqual([]);
    expect(differences(found, driven.image)).toEqual([]);
    expect(found.get(2)?.hardState).toEqual(hard(5, 2, 1));
    expect(found.get(2)?.entries.length).toBe(1);
  });

  it('shrinks an idle log to its live entries, once', () => {
    const disk = new SimDisk({ random: new SeededRandom('shrink') });
    const driven = newLog(disk);
    for (let at = 2; at < 30; at++) driven.durably(append(1, at, 500));
    const shrunk = (): string[] => {
      driven.log.shrink();
      maintained(driven);
      return disk.list();
    };
    expect(disk.list()).toEqual(shrunk());
    driven.durably(compact(1, 28));
    maintained(driven);
    expect(driven.log.stats().bytes).toBeGreaterThan(2 * SEGMENT_BYTES);
    expect(shrunk()).toEqual(shrunk());
    expect(driven.log.stats().bytes).toBeLessThan(SEGMENT_BYTES / 2);
    disk.crash();
    expect(differences(new DrivenLog(disk, OPTIONS).found, driven.image)).toEqual([]);
  });

  it('keeps recovery reads proportional to live data', { tags: 'slow' }, () => {
    const disk = new SimDisk({ random: new SeededRandom('reopen') });
    const driven = newLog(disk);
    churn(driven, 2, 2000);
    driven.log.close();
    disk.kill();
    disk.bytesRead = 0;
    const found = new DrivenLog(disk, OPTIONS).found;
    expect(differences(found, driven.image)).toEqual([]);
    expect(2000 * 500).toBeGreaterThan(100 * SEGMENT_BYTES);
    expect(disk.bytesRead).toBeLessThan(8 * SEGMENT_BYTES);
  });

  it('copies a large group until half of the log is live', () => {
    const disk = new SimDisk({ random: new SeededRandom('copies') });
    const driven = newLog(disk);
    for (let at = 2; at < 100; at++) driven.durably(append(2, at, 400));
    churn(driven, 2, 1000);
    const live = 100 * 430 + 5 * 530;
    expect(disk.usedBytes()).toBeLessThan(2 * live + 5 * SEGMENT_BYTES);
    disk.crash();
    const found = new DrivenLog(disk, OPTIONS).found;
    expect(differences(found, driven.image)).toEqual([]);
    expect(corruptOf(found)).toEqual([]);
    expect(found.get(2)?.entries.length).toBe(99);
  });

  it('detects corruption before deleting the original', () => {
    const disk = new SimDisk({ random: new SeededRandom('copy-corrupt') });
    const driven = newLog(disk);
    const segment = disk.list()[0]!;
    const at = disk.contents(segment).indexOf('first of 2');
    disk.flipBit(segment, at, 2);
    expect(() => churn(driven, 2, 2000)).toThrow(/segment 1 of the log is corrupt at byte/);
    disk.kill();
    expect(corruptOf(new DrivenLog(disk, OPTIONS).found)).toEqual([2]);
  });
});

describe('a full disk', () => {
  it('deletes obsolete segments before blocking a write', () => {
    const disk = new SimDisk({ random: new SeededRandom('full') });
    const driven = newLog(disk);
    for (let at = 2; at < 60; at++) driven.durably(append(1, at, 500));
    // The disk fills after a compaction but before maintenance.
    driven.durably(compact(1, 59), compact(2, 1));
    disk.limitTo(disk.usedBytes());
    expect(driven.log.stats().segments).toBeGreaterThan(4);
    driven.durably(append(1, 60, 3 * SEGMENT_BYTES));
    expect(driven.log.stats().segments).toBeLessThanOrEqual(2);
    disk.crash();
    const found = new DrivenLog(disk, OPTIONS).found;
    expect(corruptOf(found)).toEqual([]);
    expect(differences(found, driven.image)).toEqual([]);
  });

  const FILLED = 59;
  const freeing = {
    'a compaction before it': [compact(1, FILLED), append(1, FILLED + 1, 3 * SEGMENT_BYTES)],
    'a compaction after it': [append(1, FILLED + 1, 3 * SEGMENT_BYTES), compact(1, FILLED)],
    'a compaction that includes it': [
      append(1, FILLED + 1, 3 * SEGMENT_BYTES),
      compact(1, 7),
      compact(1, FILLED),
      compact(1, FILLED + 1),
    ],
    'a compaction of a truncated log': [
      {
        kind: 'write',
        write: {
          group: 1,
          hardState: null,
          snapshot: null,
          entries: [entry(FILLED, 7, 'x'.repeat(3 * SEGMENT_BYTES))],
        },
      },
      compact(1, FILLED - 1),
    ],
    'the removal of its own group': [append(1, FILLED + 1, 3 * SEGMENT_BYTES), { kind: 'remove', group: 1 }],
    'a snapshot of its own group': [
      append(1, FILLED + 1, 3 * SEGMENT_BYTES),
      { kind: 'write', write: { group: 1, hardState: hard(7, 1, 90), snapshot: snapshotAt(90, 7), entries: [] } },
    ],
    'the removal of another group': [append(2, 2, 3 * SEGMENT_BYTES), { kind: 'remove', group: 1 }],
    'a snapshot of another group': [
      append(2, 2, 3 * SEGMENT_BYTES),
      { kind: 'write', write: { group: 1, hardState: hard(7, 1, 90), snapshot: snapshotAt(90, 7), entries: [] } },
    ],
    'a truncation of another group': [
      append(2, 2, 3 * SEGMENT_BYTES),
      { kind: 'write', write: { group: 1, hardState: null, snapshot: null, entries: [entry(2, 7, 'other')] } },
    ],
  } satisfies Record<string, LogOp[]>;

  const ROOMY = { segmentBytes: SEGMENT_BYTES, zeroAheadBytes: 4096 };
  function filled(): { disk: SimDisk; driven: DrivenLog } {
    const disk = new SimDisk({ random: new SeededRandom('filled') });
    const driven = newLog(disk, ROOMY);
    for (let at = 2; at <= FILLED; at++) driven.durably(append(1, at, 500));
    expect(driven.log.stats().segments).toBeGreaterThan(4);
    disk.limitTo(disk.usedBytes());
    return { disk, driven };
  }

  function expectAllIsThere(disk: SimDisk, driven: DrivenLog): void {
    driven.sync();
    maintained(driven);
    expect(driven.log.stats().segments).toBeLessThanOrEqual(4);
    disk.crash();
    const { found } = new DrivenLog(disk, ROOMY);
    expect(corruptOf(found)).toEqual([]);
    expect(differences(found, driven.image)).toEqual([]);
  }

  describe.each(Object.entries(freeing))('frees space for a write through %s', (_, ops: LogOp[]) => {
    it('in the same batch', () => {
      const { disk, driven } = filled();
      expect(driven.write(ops)).toBe('ok');
      expectAllIsThere(disk, driven);
    });

    it('in separate batches', () => {
      const { disk, driven } = filled();
      for (const op of ops) driven.write([op]);
      expect(driven.log.retry()).toBe('ok');
      expectAllIsThere(disk, driven);
    });

    it('after many small writes', { tags: 'slow' }, () => {
      const { disk, driven } = filled();
      driven.write(ops.slice(0, 1));
      for (let at = 1; at < 100; at++) {
        driven.write([
          { kind: 'write', write: { group: 2, hardState: hard(5 + at, 1, 1), snapshot: null, entries: [] } },
        ]);
      }
      for (const op of ops.slice(1)) driven.write([op]);
      expect(driven.log.retry()).toBe('ok');
      expectAllIsThere(disk, driven);
    });
  });

  it('reclaims segments pinned by an idle group', () => {
    const disk = new SimDisk({ random: new SeededRandom('pinned') });
    const driven = newLog(disk, ROOMY);
    driven.durably(append(2, 2, 5000));
    for (let at = 2; at < 60; at++) driven.durably(append(1, at, 500));
    disk.limitTo(disk.usedBytes() + SEGMENT_BYTES + 2048);
    driven.durably(compact(1, 59), append(1, 60, 3 * SEGMENT_BYTES));
    expect(driven.image.get(2)?.entries.length).toBe(2);
    expectAllIsThere(disk, driven);
  });

  describe.each([
    ['the last segment', 100],
    ['an earlier segment', 135],
  ])("at the engines' reserve, with garbage in %s", (_, last) => {
    const options = { segmentBytes: 16 * SEGMENT_BYTES, zeroAheadBytes: 4096 };
    const RESERVE_BYTES = 4 * SEGMENT_BYTES;

    function blocked(freeBytes: number): { disk: SimDisk; driven: DrivenLog } {
      const disk = new SimDisk({ random: new SeededRandom('reserve') });
      const driven = newLog(disk, options);
      driven.durably(append(2, 2, 5000));
      for (let at = 2; at <= last; at++) driven.durably(append(1, at, 1000));
      const capacityBytes = disk.usedBytes() + freeBytes;
      disk.lowOnSpaceWhile((share) => capacityBytes - disk.usedBytes() < share * RESERVE_BYTES);
      expect(driven.write([append(1, last + 1, 10)])).toBe('full');
      return { disk, driven };
    }

    it('resumes after a compaction', () => {
      const { disk, driven } = blocked(0.8 * RESERVE_BYTES);
      expect(driven.write([compact(1, last)])).toBe('ok');
      expect(disk.list()).not.toContain(segmentName(1));
      expectAllIsThere(disk, driven);
    });

    it('leaves half of the reserve alone', () => {
      const { disk, driven } = blocked(0.2 * RESERVE_BYTES);
      expect(driven.write([compact(1, last)])).toBe('full');
      const segments = disk.list();
      expect(driven.log.retry()).toBe('full');
      expect(disk.list()).toEqual(segments);
    });
  });

  it('creates no segments for a write that cannot fit', () => {
    const disk = new SimDisk({ random: new SeededRandom('rolls') });
    const driven = newLog(disk, { segmentBytes: 8 * SEGMENT_BYTES, zeroAheadBytes: 4096 });
    for (let group = 3; group < 40; group++) {
      driven.durably({ kind: 'write', write: { group, hardState: null, snapshot: snapshotAt(0, 0), entries: [] } });
    }
    for (let at = 2; at < 300; at++) driven.durably(append(2, at, 1000));
    disk.limitTo(disk.usedBytes() + 16 * SEGMENT_BYTES);
    expect(driven.write([append(1, 2, 20 * SEGMENT_BYTES)])).toBe('full');
    const { segments } = driven.log.stats();
    for (let at = 2; at < 20; at++) {
      driven.write([compact(2, at)]);
      expect(driven.log.retry()).toBe('full');
    }
    expect(driven.log.stats().segments).toBeLessThanOrEqual(segments);
  });

  it('never discards live entries', () => {
    const disk = new SimDisk({ random: new SeededRandom('needed') });
    const driven = newLog(disk);
    for (let at = 2; at < 60; at++) driven.durably(append(1, at, 500));
    const before = driven.image;
    disk.limitTo(disk.usedBytes());
    expect(driven.write([append(1, 60, 3 * SEGMENT_BYTES)])).toBe('full');
    expect(driven.log.retry()).toBe('full');
    disk.crash();
    disk.limitTo(Number.POSITIVE_INFINITY);
    expect(differences(new DrivenLog(disk, OPTIONS).found, before)).toEqual([]);
  });
});

describe('the in-process log', () => {
  it('reclaims obsolete segments on open', async () => {
    const random = new SeededRandom('opened');
    const disk = new SimDisk({ random });
    const driven = newLog(disk);
    for (let at = 2; at < 60; at++) driven.durably(append(1, at, 500));
    driven.durably(compact(1, 59), compact(2, 1));
    driven.log.close();
    expect(disk.list().length).toBeGreaterThan(4);
    disk.kill();
    const log = new SimLog({ disk, clock: systemClock, random });
    await vi.waitFor(() => expect(disk.list().length).toBe(1), 10_000);
    await log.close();
  });
});

describe('recovered entries', () => {
  it('do not retain the memory of other groups', () => {
    const disk = new SimDisk({ random: new SeededRandom('memory') });
    const [busy, quiet] = [1, 2];
    const driven = newLog(disk, { segmentBytes: 1024 * 1024, zeroAheadBytes: 0 });
    for (let at = 2; at <= 400; at++) driven.durably(append(busy, at, 5_000), append(quiet, at, 5));
    driven.durably(compact(busy, 400));
    driven.log.close();
    disk.kill();

    const { recovered } = SegmentedLog.open(disk, { ...OPTIONS, salt: Buffer.from('saltsalt') });
    const runs = recovered.find(({ group }) => group === quiet)!.runs;
    const buffers = new Set(runs.map(({ body }) => body.buffer));
    const bytes = runs.reduce((sum, { body }) => sum + body.length, 0);
    expect([...buffers].reduce((sum, { byteLength }) => sum + byteLength, 0)).toBe(bytes);
  });
});

const CONF = { voters: [{ id: 1, node: 'n1' }], outgoing: [], learners: [], learnersNext: [], autoLeave: false };
const ENTRIES = 300;

/** A disk with an empty log whose only segment has that number. */
function diskOfAge(segment: number, random: SeededRandom): SimDisk {
  const disk = new SimDisk({ random, name: 'old' });
  const salt = Buffer.alloc(8, 7);
  const table = new GroupTable();
  const preamble = encodePreamble(table, { segment, salt, previousSegment: segment - 1, previousLength: 0 });
  const mark = Buffer.alloc(BATCH_HEADER_BYTES);
  sealBatch(mark, { salt, segment, offset: preamble.length, synced: preamble.length, digest: table.digest });
  const files = disk.view();
  const file = files.create(segmentName(segment));
  file.write([preamble, mark], 0);
  file.sync();
  files.syncDirectory();
  return disk;
}

describe('a long-lived log', () => {
  it.each([
    [64, 2 ** 20 - 1],
    [128, 2 ** 21 - 1],
    [1_088, 2 ** 20 + 2 ** 24 - 2],
    [131_072, 2 ** 31 - 2],
  ])('keeps working and recovers after %i TiB of writes', { tags: 'slow' }, async (_, segment) => {
    const scheduler = new SimScheduler();
    const random = new SeededRandom('old log');
    const disk = diskOfAge(segment, random);
    const failures: string[] = [];
    const open = (): SimLog => {
      const log = new SimLog({ disk, clock: new SimClock(scheduler), random });
      log.onFailure((error) => failures.push(error.message));
      return log;
    };
    const log = open();
    for (let group = 1; group <= 3; group++) {
      const snapshot = { index: index(0), term: term(0), conf: CONF, engine: `g${group}-1` };
      void log.append({ group, hardState: { term: term(1), vote: 1, commit: index(0) }, snapshot, entries: [] });
      for (let i = 1; i <= ENTRIES; i++) {
        const entries = [{ term: term(1), index: index(i), kind: 0 as const, data: Buffer.alloc(1_000) }];
        void log.append({ group, hardState: null, snapshot: null, entries });
        await scheduler.runFor(10);
      }
    }
    await log.close();
    const recovered = [...open().recovered().values()];
    expect(recovered.map(({ corruption, entries }) => [corruption, entries.length])).toEqual(
      Array(3).fill([null, ENTRIES]),
    );
    expect(
      Math.max(
        ...disk
          .view()
          .list()
          .map((name) => Number.parseInt(name, 10)),
      ),
    ).toBeGreaterThan(segment + 3);
    expect(failures).toEqual([]);
  });
});

describe('headroom', () => {
  const HEADROOM_BYTES = 4096;
  const options = { ...OPTIONS, segmentBytes: 65_536, headroomBytes: HEADROOM_BYTES, salt: Buffer.alloc(8) };

  /** Appends small entries to group 1 until the log blocks, and returns how many bytes it took. */
  function fill(disk: SimDisk, whileWriting: (log: SegmentedLog) => void = () => {}): number {
    const { log, recovered } = SegmentedLog.open(disk, options);
    const [batcher, before] = [new WriteBatcher(recovered), log.stats().bytes];
    for (let at = recovered[0]!.last + 1; ; at++) {
      void batcher.append({ group: 1, hardState: null, snapshot: null, entries: [entry(at, 5, 'x')] });
      if (log.append([batcher.take()!.bytes]) === 'full') return log.stats().bytes - before;
      log.sync();
      whileWriting(log);
    }
  }

  it('takes writes after a restart on a disk without free space', () => {
    const disk = new SimDisk({ random: new SeededRandom(1) });
    newLog(disk, options).log.close();
    disk.limitTo(0);
    let wasStarved = false;
    const bytes = fill(disk, (log) => {
      wasStarved ||= log.starved;
    });
    expect(bytes).toBeGreaterThan(HEADROOM_BYTES - 200);
    expect(wasStarved).toBe(true);
  });

  it('is exhausted once half of its headroom is used', () => {
    const disk = new SimDisk({ random: new SeededRandom(1) });
    newLog(disk, options).log.close();
    disk.limitTo(0);
    const states: boolean[] = [];
    fill(disk, (log) => void states.push(log.exhausted));
    expect(states.indexOf(true) / states.length).toBeCloseTo(0.5, 1);
    expect(states.lastIndexOf(false)).toBe(states.indexOf(true) - 1);
  });

  it("takes only a bounded part of the engines' reserve", () => {
    const disk = new SimDisk({ random: new SeededRandom(1) });
    newLog(disk, options).log.close();
    disk.lowOnSpaceWhile(() => true);
    const bytes = fill(disk);
    expect(bytes).toBeGreaterThan(3 * HEADROOM_BYTES);
    expect(bytes).toBeLessThan(5 * HEADROOM_BYTES);
  });
});
