/**
 * Truncates, flips and tears log files. Recovery must return the written data, an exact prefix of it, or a corrupt
 * group; never wrong entries or a silent loss of synced data.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { index, term } from '../../../src/raft/index.ts';
import type { LogFiles } from '../../../src/raft/log/index.ts';
import { NodeLogFiles } from '../../../src/raft/log/node-log-files.ts';
import { scanSegment } from '../../../src/raft/log/segments/segment-scan.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { entry, hard, snapshotAt } from '../../contract/log-storage.contract.ts';
import { SimDisk } from '../../support/disk.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { corruptOf, DrivenLog, differences, type LogImage, type LogOp } from './log-model.ts';

export const ONE_SEGMENT = { segmentBytes: 1024 * 1024, zeroAheadBytes: 256 };

export const create = (group: number): LogOp => ({
  kind: 'write',
  write: { group, hardState: hard(1, group, 0), snapshot: snapshotAt(0, 0, `g${group}`), entries: [] },
});
export const append = (group: number, from: number, count: number, ofTerm: number): LogOp => ({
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

export const inMemory: DiskFactory = (files) => {
  const disk = new SimDisk({ random: new SeededRandom('corruption') });
  for (const [name, bytes] of files) disk.put(name, bytes);
  return disk;
};

export const onRealFiles: DiskFactory = (files) => {
  const directory = temporaryDirectory();
  for (const [name, bytes] of files) writeFileSync(join(directory, name), bytes);
  return new NodeLogFiles(directory);
};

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
export function written(how: 'closed' | 'crashed', options = ONE_SEGMENT): Written {
  const disk = new SimDisk({ random: new SeededRandom('corruption') });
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

export function reopened(newDisk: DiskFactory, log: Written, segment: string, bytes: Buffer): LogImage {
  const files = newDisk(new Map(log.files).set(segment, bytes));
  const first = new DrivenLog(files, ONE_SEGMENT);
  first.log.close();
  // A second recovery must reach the same result.
  const second = new DrivenLog(files, ONE_SEGMENT);
  second.log.close();
  expect(corruptOf(second.found)).toEqual(corruptOf(first.found));
  expect(differences(second.found, first.found)).toEqual([]);
  return first.found;
}

export const contents = (log: Written, segment: string): Buffer => log.files.get(segment)!;

export const flipped = (bytes: Buffer, at: number, bit: number): Buffer => {
  const copy = Buffer.from(bytes);
  copy[at] = copy[at]! ^ (1 << bit);
  return copy;
};

/** Size of the segment's preamble. */
export const preambleBytes = (bytes: Buffer, segment: number): number =>
  scanSegment(bytes, segment, null, 0, 'a segment')
    .items.filter((item) => item.kind === 'batch')
    .find((batch) => batch.header.synced > 0)!.header.offset;

/** Declares tests that corrupt a log at every `step`-th byte. */
export function describeSweeps(name: string, newDisk: DiskFactory, step: number): void {
  describe(`a log of one segment, ${name}`, () => {
    it('keeps exactly the complete batches after truncation, if the end mark is lost too', () => {
      const log = written('closed');
      const segment = log.segments[0]!;
      const bytes = contents(log, segment);
      for (let at = 0; at < bytes.length; at += step) {
        const whole = Math.max(0, log.ends.filter((end) => end <= at).length - 1);
        const found = reopened(newDisk, log, segment, bytes.subarray(0, at));
        expect(corruptOf(found), `cut at ${at}`).toEqual([]);
        expect(differences(found, log.images[whole]!), `cut at ${at}`).toEqual([]);
      }
    });

    it('recovers each group intact or corrupt after a bit flip', () => {
      const log = written('closed');
      const segment = log.segments[0]!;
      const bytes = contents(log, segment);
      const start = log.ends[0]!;
      const corrupt = new Set<number>();
      for (let at = 0; at < log.ends.at(-1)!; at += step) {
        const found = reopened(newDisk, log, segment, flipped(bytes, at, at % 8));
        expect(differences(found, log.images.at(-1)!), `flipped at ${at}`).toEqual([]);
        if (at < start) expect(corruptOf(found), `flipped at ${at}`).toEqual([]);
        if (at >= log.ends.at(-2)!) expect(corruptOf(found), `flipped at ${at}`).not.toEqual([]);
        for (const group of corruptOf(found)) corrupt.add(group);
      }
      expect([...corrupt].sort()).toEqual([0, 1]);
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
        if (at >= lastBatch) expect(corruptOf(found), `flipped at ${at}`).toEqual([]);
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
        expect(corruptOf(found), `torn at ${at}`).toEqual([]);
        expect(differences(found, log.images.at(-2)!), `torn at ${at}`).toEqual([]);
      }
    });
  });

  describe(`a log of several segments, ${name}`, () => {
    const SMALL = { segmentBytes: 2400, zeroAheadBytes: 0 };

    it('recovers each group intact or corrupt after a bit flip in any segment', () => {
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
}
