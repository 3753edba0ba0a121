/** A log that has lost its synced end is corrupt, even though what remains looks like a complete log. */
import { cpSync, rmSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { LogCorruptError } from '../../../src/raft/log/index.ts';
import { NodeLogFiles } from '../../../src/raft/log/node-log-files.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { SimDisk } from '../../support/disk.ts';
import { needsPosix } from '../../support/platform.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { append, create, ONE_SEGMENT } from './corruption-suite.ts';
import { corruptOf, DrivenLog, differences } from './log-model.ts';

const FIRST = '0000000001.wal';

/** Writes three groups and kills the process, so that no sync marker follows the last batch. */
function killed(options = ONE_SEGMENT) {
  const disk = new SimDisk({ random: new SeededRandom('end mark') });
  const driven = new DrivenLog(disk, options);
  for (const group of [0, 1, 2]) driven.durably(create(group));
  for (let i = 1; i <= 12; i++) driven.durably(append(i % 3, Math.ceil(i / 3), 1, 1));
  disk.kill();
  return { disk, image: driven.image, end: driven.log.stats().bytes };
}

/** Opens the log twice, with a power cut in between, and returns the groups that were corrupt both times. */
function corruptGroups(disk: SimDisk): number[] | 'all' {
  try {
    const first = corruptOf(new DrivenLog(disk, ONE_SEGMENT).found);
    disk.crash();
    expect(corruptOf(new DrivenLog(disk, ONE_SEGMENT).found)).toEqual(first);
    return first.sort();
  } catch (error) {
    if (error instanceof LogCorruptError) return 'all';
    throw error;
  }
}

describe('at the next start', () => {
  it.each([
    ['cut', (bytes: Buffer, at: number) => bytes.subarray(0, at)],
    ['zeroed', (bytes: Buffer, at: number) => bytes.fill(0, at)],
  ])('every group is corrupt if the last segment is %s anywhere in its used part', { tags: 'slow' }, (_, damage) => {
    // Batches are aligned to 8 bytes, so this includes every boundary.
    for (let at = 0; at < killed().end - 8; at += 8) {
      const { disk } = killed();
      disk.put(FIRST, damage(disk.contents(FIRST), at));
      expect([[0, 1, 2], 'all'], `at ${at}`).toContainEqual(corruptGroups(disk));
    }
  });

  it('nothing is corrupt if only unused bytes are cut', () => {
    const { disk, image, end } = killed();
    disk.put(FIRST, disk.contents(FIRST).subarray(0, end));
    const { found } = new DrivenLog(disk, ONE_SEGMENT);
    expect([corruptOf(found), differences(found, image)]).toEqual([[], []]);
  });

  it.each(['deleted', 'emptied'])('every group is corrupt if the newest of several segments is %s', (how) => {
    const { disk } = killed({ segmentBytes: 3000, zeroAheadBytes: 0 });
    const names = disk.list().sort();
    expect(names.length).toBeGreaterThan(1);
    if (how === 'deleted') disk.remove(names.at(-1)!);
    else disk.put(names.at(-1)!, Buffer.alloc(0));
    expect(corruptGroups(disk)).toEqual([0, 1, 2]);
  });

  it('a group that was rebuilt after the loss is intact', () => {
    const { disk } = killed({ segmentBytes: 2400, zeroAheadBytes: 0 });
    for (const name of disk.list().sort().slice(1)) disk.remove(name);
    const driven = new DrivenLog(disk, ONE_SEGMENT);
    driven.durably({ kind: 'remove', group: 1 });
    driven.durably(create(1));
    disk.crash();
    expect(corruptGroups(disk)).toEqual([0, 2]);
  });

  it('a new log ignores the mark of the one before it', () => {
    const { disk } = killed();
    disk.remove(FIRST);
    expect(corruptGroups(disk)).toEqual([]);
  });
});

describe('while the log is open', () => {
  const replace = (file: string): void => {
    cpSync(file, `${file}.copy`);
    rmSync(file);
    cpSync(`${file}.copy`, file);
  };

  it.for([
    ['truncated', (file: string) => truncateSync(file, 1100)],
    ['deleted', (file: string) => rmSync(file)],
    ['replaced', replace],
  ] as const)('no write is acknowledged once its segment is %s', ([how, damage], context) => {
    if (how !== 'truncated') needsPosix(context, 'deleting an open file');
    const directory = temporaryDirectory();
    const files = new NodeLogFiles(directory);
    const driven = new DrivenLog(files, ONE_SEGMENT);
    onTestFinished(() => driven.log.abandon());
    driven.durably(create(1));
    files.checkSegments();
    damage(join(directory, FIRST));
    expect(() => files.checkSegments()).toThrow(how);
    expect(() => driven.durably(append(1, 1, 50, 1))).toThrow(how);
  });
});
