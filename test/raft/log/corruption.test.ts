/**
 * Truncates, flips and tears log files. Recovery must return the written data, an exact prefix of it, or a damaged
 * group; never wrong entries or a silent loss of synced data.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { crc32c } from '@node-rs/crc32';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { index, term } from '../../../src/raft/index.js';
import type { LogFiles } from '../../../src/raft/log/index.js';
import { NodeLogFiles } from '../../../src/raft/log/node-log-files.js';
import { SEGMENT_HEADER_BYTES } from '../../../src/raft/log/segments/record-codec.js';
import { scanSegment } from '../../../src/raft/log/segments/segment-scan.js';
import { entry, hard, snapshotAt } from '../../contract/log-storage.contract.js';
import { SimDisk } from '../../support/disk.js';
import { SimRandom } from '../../support/random.js';
import { DrivenLog, damagedOf, differences, groupText, type LogImage, type LogOp } from './log-model.js';

const ONE_SEGMENT = { segmentBytes: 1024 * 1024, zeroAheadBytes: 256 };

const create = (group: number): LogOp => ({
  kind: 'write',
  write: { group, hardState: hard(1, group, 0), snapshot: snapshotAt(0, 0, `g${group}`), entries: [] },
});
const append = (group: number, from: number, count: number, ofTerm: number): LogOp => ({
  kind: 'write',
  write: {
    group,
    hardState: null,
    snapshot: null,
    entries: Array.from({ length: count }, (_, i) => entry(from + i, ofTerm)),
  },
});
const compact = (group: number, to: number): LogOp => ({ kind: 'compact', group, to: index(to), toTerm: term(1) });

const HISTORY: readonly (readonly LogOp[])[] = [
  [create(0)],
  [create(1)],
  [append(0, 1, 3, 1), append(1, 1, 1, 1)],
  [append(1, 2, 2, 1)],
  [append(0, 2, 2, 2), { kind: 'write', write: { group: 1, hardState: hard(4, 1, 2), snapshot: null, entries: [] } }],
  [compact(0, 1), append(0, 4, 1, 2)],
  [{ kind: 'write', write: { group: 1, hardState: null, snapshot: snapshotAt(8, 3), entries: [entry(9, 4)] } }],
  [append(0, 5, 2, 2)],
];

type Files = ReadonlyMap<string, Buffer>;

/** A disk that holds `files`. */
type DiskFactory = (files: Files) => LogFiles;

const inMemory: DiskFactory = (files) => {
  const disk = new SimDisk({ random: new SimRandom('corruption') });
  for (const [name, bytes] of files) disk.put(name, bytes);
  return disk;
};

let scratch: string;
beforeAll(() => {
  scratch = mkdtempSync(join(tmpdir(), 'quorate-log-damage-'));
});
afterAll(() => rmSync(scratch, { recursive: true }));

const onRealFiles: DiskFactory = (files) => {
  const directory = mkdtempSync(join(scratch, 'log-'));
  for (const [name, bytes] of files) writeFileSync(join(directory, name), bytes);
  return new NodeLogFiles(directory);
};

/** Every byte in memory; real files, whose syncs take time, at every 61st. */
const DISKS: readonly (readonly [string, DiskFactory, number])[] = [
  ['in memory', inMemory, 1],
  ['on real files', onRealFiles, 61],
];

interface Written {
  readonly files: Files;
  /** Expected contents after each batch, starting with the empty log. */
  readonly images: readonly LogImage[];
  /** Where the log ended after each batch. */
  readonly ends: readonly number[];
  /** Names of segments, oldest first. */
  readonly segments: readonly string[];
}

/** Writes `HISTORY`. A closed log ends with a sync marker; a crashed one does not. */
function written(how: 'closed' | 'crashed', options = ONE_SEGMENT): Written {
  const disk = new SimDisk({ random: new SimRandom('corruption') });
  const driven = new DrivenLog(disk, options);
  const ends = [driven.log.stats().bytes];
  for (const ops of HISTORY) {
    driven.durably(...ops);
    ends.push(driven.log.stats().bytes);
  }
  if (how === 'closed') driven.log.close();
  const segments = disk.list().sort();
  return { files: new Map(segments.map((name) => [name, disk.contents(name)])), images: driven.images, ends, segments };
}

function reopened(newDisk: DiskFactory, log: Written, segment: string, bytes: Buffer): LogImage {
  const files = newDisk(new Map(log.files).set(segment, bytes));
  const first = new DrivenLog(files, ONE_SEGMENT);
  first.log.close();
  // A second recovery must reach the same result.
  const second = new DrivenLog(files, ONE_SEGMENT);
  second.log.close();
  expect(damagedOf(second.found)).toEqual(damagedOf(first.found));
  expect(differences(second.found, first.found)).toEqual([]);
  return first.found;
}

const contents = (log: Written, segment: string): Buffer => log.files.get(segment)!;

const flipped = (bytes: Buffer, at: number, bit: number): Buffer => {
  const copy = Buffer.from(bytes);
  copy[at] = copy[at]! ^ (1 << bit);
  return copy;
};

/** Size of the segment's preamble. */
const preambleBytes = (bytes: Buffer, segment: number): number =>
  scanSegment(bytes, segment, null, 0, 'a segment')
    .items.filter((item) => item.kind === 'batch')
    .find((batch) => batch.header.synced > 0)!.header.offset;

describe.each(DISKS)('a log of one segment, %s', { timeout: 120_000 }, (_name, newDisk, step) => {
  it('keeps exactly the complete batches after truncation', () => {
    const log = written('closed');
    const segment = log.segments[0]!;
    const bytes = contents(log, segment);
    for (let at = 0; at < bytes.length; at += step) {
      const whole = Math.max(0, log.ends.filter((end) => end <= at).length - 1);
      const found = reopened(newDisk, log, segment, bytes.subarray(0, at));
      expect(damagedOf(found), `cut at ${at}`).toEqual([]);
      expect(differences(found, log.images[whole]!), `cut at ${at}`).toEqual([]);
    }
  });

  it('recovers each group intact or damaged after a bit flip', () => {
    const log = written('closed');
    const segment = log.segments[0]!;
    const bytes = contents(log, segment);
    const start = log.ends[0]!;
    const damaged = new Set<number>();
    for (let at = 0; at < log.ends.at(-1)!; at += step) {
      const found = reopened(newDisk, log, segment, flipped(bytes, at, at % 8));
      expect(differences(found, log.images.at(-1)!), `flipped at ${at}`).toEqual([]);
      if (at < start) expect(damagedOf(found), `flipped at ${at}`).toEqual([]);
      if (at >= log.ends.at(-2)!) expect(damagedOf(found), `flipped at ${at}`).not.toEqual([]);
      for (const group of damagedOf(found)) damaged.add(group);
    }
    expect([...damaged].sort()).toEqual([0, 1]);
  });

  it('mistakes a bit flip for a torn tail only in the last batch before a crash', () => {
    const log = written('crashed');
    const segment = log.segments[0]!;
    const bytes = contents(log, segment);
    const lastBatch = log.ends.at(-2)!;
    for (let at = 0; at < log.ends.at(-1)!; at += step) {
      const found = reopened(newDisk, log, segment, flipped(bytes, at, (at * 5) % 8));
      const image = log.images.at(at < lastBatch ? -1 : -2)!;
      expect(differences(found, image), `flipped at ${at}`).toEqual([]);
      if (at >= lastBatch) expect(damagedOf(found), `flipped at ${at}`).toEqual([]);
    }
  });

  it('keeps earlier batches when the last one is torn', () => {
    const log = written('crashed');
    const segment = log.segments[0]!;
    const bytes = contents(log, segment);
    for (let at = log.ends.at(-2)!; at < log.ends.at(-1)! - 8; at += Math.min(step, 11)) {
      const torn = Buffer.from(bytes);
      torn.fill(0xff, at, at + 8);
      const found = reopened(newDisk, log, segment, torn);
      expect(damagedOf(found), `torn at ${at}`).toEqual([]);
      expect(differences(found, log.images.at(-2)!), `torn at ${at}`).toEqual([]);
    }
  });
});

describe.each(DISKS)('a log of several segments, %s', { timeout: 120_000 }, (_name, newDisk, step) => {
  const SMALL = { segmentBytes: 2400, zeroAheadBytes: 0 };

  it('recovers each group intact or damaged after a bit flip in any segment', () => {
    const log = written('closed', SMALL);
    expect(log.segments.length).toBeGreaterThan(1);
    for (const segment of log.segments) {
      const bytes = contents(log, segment);
      for (let at = 0; at < bytes.length; at += step) {
        const found = reopened(newDisk, log, segment, flipped(bytes, at, at % 8));
        expect(differences(found, log.images.at(-1)!), `${segment} flipped at ${at}`).toEqual([]);
      }
    }
  });

  it('treats a truncated sealed segment as corruption', () => {
    const log = written('closed', SMALL);
    const segment = log.segments[0]!;
    const bytes = contents(log, segment);
    for (let at = 0; at < bytes.length; at += step) {
      const found = reopened(newDisk, log, segment, bytes.subarray(0, at));
      expect(differences(found, log.images.at(-1)!), `cut at ${at}`).toEqual([]);
    }
  });
});

describe('recovery from corruption', () => {
  const SMALL = { segmentBytes: 2400, zeroAheadBytes: 0 };

  it('does not mark an unaffected group as damaged', () => {
    const log = written('closed');
    const segment = log.segments[0]!;
    // Only group 1 wrote to the seventh batch, so group 0 has no sequence gap.
    const found = reopened(inMemory, log, segment, flipped(contents(log, segment), log.ends[6]! + 60, 3));
    expect(found.get(0)?.damaged).toBeNull();
    expect(found.get(1)?.damaged).toMatch(/corrupt/);
  });

  it('tolerates the loss of superseded records', () => {
    const log = written('closed');
    const segment = log.segments[0]!;
    // Group 1's entries of the fourth batch; its hard state and a snapshot came later.
    const found = reopened(inMemory, log, segment, flipped(contents(log, segment), log.ends[3]! + 60, 3));
    expect(damagedOf(found)).toEqual([]);
    expect(differences(found, log.images.at(-1)!)).toEqual([]);
  });

  it('identifies a group whose records are all lost', () => {
    const disk = new SimDisk({ random: new SimRandom('lost') });
    const driven = new DrivenLog(disk, ONE_SEGMENT);
    driven.durably(create(3));
    const before = driven.log.stats().bytes;
    driven.durably(create(77));
    driven.durably(append(3, 1, 1, 1));
    driven.log.close();
    disk.flipBit(disk.list()[0]!, before + 70, 1);
    const found = new DrivenLog(disk, ONE_SEGMENT).found;
    expect(damagedOf(found)).toEqual([77]);
  });

  it('allows only removal of a damaged group', () => {
    const log = written('closed');
    const segment = log.segments[0]!;
    const disk = inMemory(new Map(log.files).set(segment, flipped(contents(log, segment), log.ends[6]! + 60, 3)));
    const driven = new DrivenLog(disk, ONE_SEGMENT);
    expect(() => driven.write([append(1, 10, 1, 4)])).toThrow(/damaged/);
    driven.durably({ kind: 'remove', group: 1 });
    driven.durably(create(1));
    driven.log.close();
    const found = new DrivenLog(disk, ONE_SEGMENT).found;
    expect(damagedOf(found)).toEqual([]);
    expect(found.get(1)?.hardState).toEqual(hard(1, 1, 0));
  });

  describe.each([
    ['in memory', inMemory],
    ['on real files', onRealFiles],
  ] as const)('damaged groups after old segments are deleted, %s', (_name, newDisk) => {
    /** Corrupts the last batch of three idle groups, recovers, and reclaims the old segment. */
    function damagedAndTidied(): LogFiles {
      const disk = new SimDisk({ random: new SimRandom('verdict') });
      const driven = new DrivenLog(disk, ONE_SEGMENT);
      for (const group of [0, 1, 2]) driven.durably(create(group));
      driven.durably(append(0, 1, 2, 1), append(1, 1, 2, 1), append(2, 1, 2, 1));
      driven.log.close();
      const [segment] = disk.list();
      const bytes = disk.contents(segment!);
      const files = newDisk(new Map([[segment!, flipped(bytes, bytes.lastIndexOf('2/1'), 1)]]));
      const { log } = new DrivenLog(files, ONE_SEGMENT);
      log.sync();
      while (log.maintain(4096)) log.sync();
      log.abandon();
      expect(files.list()).toEqual(['0000000002.wal']);
      return files;
    }

    const found = (files: LogFiles): LogImage => {
      const { log, found } = new DrivenLog(files, ONE_SEGMENT);
      log.close();
      return found;
    };

    it('stay damaged after a power loss', () => {
      const files = damagedAndTidied();
      if (files instanceof SimDisk) files.crash();
      expect(damagedOf(found(files))).toEqual([0, 1, 2]);
      expect(damagedOf(found(files))).toEqual([0, 1, 2]);
    });

    it.each(['is cut off', 'is corrupt'])('fail recovery if everything after the header %s', (how) => {
      const files = damagedAndTidied();
      const segment = files.open('0000000002.wal');
      const behind = segment.sizeBytes() - SEGMENT_HEADER_BYTES;
      if (how === 'is cut off') segment.truncate(SEGMENT_HEADER_BYTES);
      else segment.write([Buffer.alloc(behind, 0xa5)], SEGMENT_HEADER_BYTES);
      const left = segment.read(0, segment.sizeBytes());
      segment.close();
      for (let i = 0; i < 2; i++) expect(() => found(files)).toThrow(/0000000002.wal is unreadable/);
      const after = files.open('0000000002.wal');
      expect(after.read(0, after.sizeBytes())).toEqual(left);
      after.close();
    });

    it.each(['nothing', 'its first copy', 'its last copy'])(
      'stay damaged if only the preamble remains, with %s corrupt',
      (broken) => {
        // Remove the sync marker after the preamble.
        const files = damagedAndTidied();
        const segment = files.open('0000000002.wal');
        const preamble = preambleBytes(segment.read(0, segment.sizeBytes()), 2);
        const copy = (preamble - SEGMENT_HEADER_BYTES) / 2;
        segment.truncate(preamble);
        const at = SEGMENT_HEADER_BYTES + 60 + (broken === 'its last copy' ? copy : 0);
        if (broken !== 'nothing') segment.write([Buffer.from([segment.read(at, 1)[0]! ^ 4])], at);
        segment.close();
        expect(damagedOf(found(files))).toEqual([0, 1, 2]);
        expect(damagedOf(found(files))).toEqual([0, 1, 2]);
      },
    );
  });

  it('deletes an unused segment only if its predecessor exists', () => {
    const log = written('closed', SMALL);
    const last = log.segments.at(-1)!;
    const bytes = contents(log, last);
    const files = new Map(log.files).set(last, bytes.subarray(0, preambleBytes(bytes, log.segments.length)));
    const whole = new DrivenLog(inMemory(files), SMALL).found;
    expect(damagedOf(whole)).toEqual([]);
    files.delete(log.segments.at(-2)!);
    const found = new DrivenLog(inMemory(files), SMALL).found;
    expect([...found.keys()].sort()).toEqual([0, 1]);
    for (const [group, state] of found) {
      if (state.damaged === null) expect(groupText(state), `group ${group}`).toEqual(groupText(whole.get(group)!));
    }
    expect(damagedOf(found)).not.toEqual([]);
  });

  it('does not treat a long unreadable first segment as a new log', () => {
    const log = written('closed');
    const segment = log.segments[0]!;
    const corrupt = Buffer.alloc(16 * 1024, 0xa5);
    contents(log, segment).copy(corrupt, 0, 0, SEGMENT_HEADER_BYTES);
    expect(() => reopened(inMemory, log, segment, corrupt)).toThrow(/0000000001.wal is unreadable/);
  });

  it('tolerates corruption in one copy of the preamble', () => {
    const log = written('closed', SMALL);
    const last = log.segments.at(-1)!;
    for (let at = 1024; at < 1024 + 64; at++) {
      const found = reopened(inMemory, log, last, flipped(contents(log, last), at, 1));
      expect(damagedOf(found), `flipped at ${at}`).toEqual([]);
    }
  });

  it('discards an intact unsynced batch after a torn one', () => {
    const disk = new SimDisk({ random: new SimRandom('order') });
    const driven = new DrivenLog(disk, ONE_SEGMENT);
    driven.durably(create(1));
    const image = driven.image;
    const start = driven.log.stats().bytes;
    driven.write([append(1, 1, 2, 1)]);
    const between = driven.log.stats().bytes;
    driven.write([append(1, 3, 2, 1)]);
    // Of the two batches that were not synced, the second one reached the disk and the first one did not.
    const segment = disk.list()[0]!;
    const bytes = disk.contents(segment);
    bytes.fill(0, start, between);
    disk.kill();
    disk.put(segment, bytes);
    const second = new DrivenLog(disk, ONE_SEGMENT);
    expect(damagedOf(second.found)).toEqual([]);
    expect(differences(second.found, image)).toEqual([]);
    // Filling the gap exactly must not revive the old batch after it.
    second.durably(append(1, 1, 2, 9));
    expect(second.log.stats().bytes).toBe(between);
    disk.kill();
    const third = new DrivenLog(disk, ONE_SEGMENT);
    expect(differences(third.found, second.image)).toEqual([]);
  });

  it('rejects an unknown format version', () => {
    const log = written('closed');
    const segment = log.segments[0]!;
    const bytes = Buffer.from(contents(log, segment));
    for (const copy of [0, 512]) {
      bytes.writeUInt32LE(9, copy + 8);
      bytes.writeUInt32LE(crc32c(bytes.subarray(copy, copy + 508)), copy + 508);
    }
    const files = inMemory(new Map([[segment, bytes]]));
    expect(() => new DrivenLog(files, ONE_SEGMENT)).toThrow(
      /0000000001.wal has log format 9; this build reads format 1/,
    );
  });
});
