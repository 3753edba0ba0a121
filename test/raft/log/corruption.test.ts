/** Tests how recovery classifies corruption and attributes it to groups. */
import { crc32c } from 'node:zlib';
import { describe, expect, it } from 'vitest';
import type { LogFiles } from '../../../src/raft/log/index.ts';
import { SEGMENT_HEADER_BYTES } from '../../../src/raft/log/segments/record-codec.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { hard } from '../../contract/log-storage.contract.ts';
import { SimDisk } from '../../support/disk.ts';
import {
  append,
  contents,
  create,
  describeSweeps,
  flipped,
  inMemory,
  ONE_SEGMENT,
  onRealFiles,
  preambleBytes,
  reopened,
  written,
} from './corruption-suite.ts';
import { corruptOf, DrivenLog, differences, groupText, type LogImage } from './log-model.ts';

describeSweeps('in memory', inMemory, 61);

describe('recovery from corruption', () => {
  const SMALL = { segmentBytes: 2400, zeroAheadBytes: 0 };

  it('does not mark an unaffected group as corrupt', () => {
    const log = written('closed');
    const segment = log.segments[0]!;
    // Only group 1 wrote to the seventh batch, so group 0 has no sequence gap.
    const found = reopened(inMemory, log, segment, flipped(contents(log, segment), log.ends[6]! + 60, 3));
    expect(found.get(0)?.corruption).toBeNull();
    expect(found.get(1)?.corruption).toMatch(/corrupt/);
  });

  it('tolerates the loss of superseded records', () => {
    const log = written('closed');
    const segment = log.segments[0]!;
    // Group 1's entries of the fourth batch; its hard state and a snapshot came later.
    const found = reopened(inMemory, log, segment, flipped(contents(log, segment), log.ends[3]! + 60, 3));
    expect(corruptOf(found)).toEqual([]);
    expect(differences(found, log.images.at(-1)!)).toEqual([]);
  });

  it('identifies a group whose records are all lost', () => {
    const disk = new SimDisk({ random: new SeededRandom('lost') });
    const driven = new DrivenLog(disk, ONE_SEGMENT);
    driven.durably(create(3));
    const before = driven.log.stats().bytes;
    driven.durably(create(77));
    driven.durably(append(3, 1, 1, 1));
    driven.log.close();
    disk.flipBit(disk.list()[0]!, before + 70, 1);
    const found = new DrivenLog(disk, ONE_SEGMENT).found;
    expect(corruptOf(found)).toEqual([77]);
  });

  it('allows only removal of a corrupt group', () => {
    const log = written('closed');
    const segment = log.segments[0]!;
    const disk = inMemory(new Map(log.files).set(segment, flipped(contents(log, segment), log.ends[6]! + 60, 3)));
    const driven = new DrivenLog(disk, ONE_SEGMENT);
    expect(() => driven.write([append(1, 10, 1, 4)])).toThrow(/corrupt/);
    driven.durably({ kind: 'remove', group: 1 });
    driven.durably(create(1));
    driven.log.close();
    const found = new DrivenLog(disk, ONE_SEGMENT).found;
    expect(corruptOf(found)).toEqual([]);
    expect(found.get(1)?.hardState).toEqual(hard(1, 1, 0));
  });

  describe.each([
    ['in memory', inMemory],
    ['on real files', onRealFiles],
  ] as const)('corrupt groups after old segments are deleted, %s', (_name, newDisk) => {
    /** Corrupts the last batch of three idle groups, recovers, and reclaims the old segment. */
    function corruptAndCleaned(): LogFiles {
      const disk = new SimDisk({ random: new SeededRandom('verdict') });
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
      expect(files.list().filter((name) => name.endsWith('.wal'))).toEqual(['0000000002.wal']);
      return files;
    }

    const found = (files: LogFiles): LogImage => {
      const { log, found } = new DrivenLog(files, ONE_SEGMENT);
      log.close();
      return found;
    };

    it('stay corrupt after a power loss', () => {
      const files = corruptAndCleaned();
      if (files instanceof SimDisk) files.crash();
      expect(corruptOf(found(files))).toEqual([0, 1, 2]);
      expect(corruptOf(found(files))).toEqual([0, 1, 2]);
    });

    it.each(['is cut off', 'is corrupt'])('fail recovery if everything after the header %s', (how) => {
      const files = corruptAndCleaned();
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
      'stay corrupt if only the preamble remains, with %s corrupt',
      (broken) => {
        // Remove the sync marker after the preamble.
        const files = corruptAndCleaned();
        const segment = files.open('0000000002.wal');
        const preamble = preambleBytes(segment.read(0, segment.sizeBytes()), 2);
        const copy = (preamble - SEGMENT_HEADER_BYTES) / 2;
        segment.truncate(preamble);
        const at = SEGMENT_HEADER_BYTES + 60 + (broken === 'its last copy' ? copy : 0);
        if (broken !== 'nothing') segment.write([Buffer.from([segment.read(at, 1)[0]! ^ 4])], at);
        segment.close();
        expect(corruptOf(found(files))).toEqual([0, 1, 2]);
        expect(corruptOf(found(files))).toEqual([0, 1, 2]);
      },
    );
  });

  it('deletes an unused segment only if its predecessor exists', () => {
    const log = written('closed', SMALL);
    const last = log.segments.at(-1)!;
    const bytes = contents(log, last);
    const files = new Map(log.files).set(last, bytes.subarray(0, preambleBytes(bytes, log.segments.length)));
    const whole = new DrivenLog(inMemory(files), SMALL).found;
    expect(corruptOf(whole)).toEqual([]);
    files.delete(log.segments.at(-2)!);
    const found = new DrivenLog(inMemory(files), SMALL).found;
    expect([...found.keys()].sort()).toEqual([0, 1]);
    for (const [group, state] of found) {
      if (state.corruption === null) expect(groupText(state), `group ${group}`).toEqual(groupText(whole.get(group)!));
    }
    expect(corruptOf(found)).not.toEqual([]);
  });

  it('does not treat a long unreadable first segment as a new log', () => {
    const log = written('closed');
    const segment = log.segments[0]!;
    const corrupt = Buffer.alloc(16 * 1024, 0xa5);
    contents(log, segment).copy(corrupt, 0, 0, SEGMENT_HEADER_BYTES);
    expect(() => reopened(inMemory, log, segment, corrupt)).toThrow(/0000000001.wal is unreadable/);
  });

  it('tolerates corruption in one copy of the preamble', { tags: 'slow' }, () => {
    const log = written('closed', SMALL);
    const last = log.segments.at(-1)!;
    for (let at = 1024; at < 1024 + 64; at++) {
      const found = reopened(inMemory, log, last, flipped(contents(log, last), at, 1));
      expect(corruptOf(found), `flipped at ${at}`).toEqual([]);
    }
  });

  it('discards an intact unsynced batch after a torn one', () => {
    const disk = new SimDisk({ random: new SeededRandom('order') });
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
    expect(corruptOf(second.found)).toEqual([]);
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
    // A corrupt log would be set aside.
    expect(() => new DrivenLog(files, ONE_SEGMENT)).toThrow(expect.objectContaining({ name: 'LogFormat' }));
  });
});
