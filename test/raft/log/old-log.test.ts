/** Logs that have been written for years: segment numbers grow for ever. */
import { describe, expect, it } from 'vitest';
import { index, term } from '../../../src/raft/index.js';
import { GroupTable } from '../../../src/raft/log/segments/group-table.js';
import { BATCH_HEADER_BYTES, sealBatch, segmentName } from '../../../src/raft/log/segments/record-codec.js';
import { encodePreamble } from '../../../src/raft/log/segments/segment-preamble.js';
import { SimClock, SimScheduler } from '../../support/clock.js';
import { SimDisk } from '../../support/disk.js';
import { SimRandom } from '../../support/random.js';
import { SimLog } from '../../support/sim-log.js';

const CONF = { voters: [{ id: 1, node: 'n1' }], outgoing: [], learners: [], learnersNext: [], autoLeave: false };
const ENTRIES = 300;

/** A disk with an empty log whose only segment has that number. */
function diskOfAge(segment: number, random: SimRandom): SimDisk {
  const disk = new SimDisk({ random, name: 'old' });
  const salt = Buffer.alloc(8, 7);
  const table = new GroupTable();
  const opening = encodePreamble(table, { segment, salt, previousSegment: segment - 1, previousLength: 0 });
  const mark = Buffer.alloc(BATCH_HEADER_BYTES);
  sealBatch(mark, { salt, segment, offset: opening.length, synced: opening.length, digest: table.digest });
  const files = disk.view();
  const file = files.create(segmentName(segment));
  file.write([opening, mark], 0);
  file.sync();
  files.syncDirectory();
  return disk;
}

describe('a log that has grown', () => {
  it.each([
    [64, 2 ** 20 - 1],
    [128, 2 ** 21 - 1],
  ])('by %i TiB goes on, and knows all of its groups when it opens again', async (_, segment) => {
    const scheduler = new SimScheduler();
    const random = new SimRandom('old log');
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
    expect(recovered.map(({ damaged, entries }) => [damaged, entries.length])).toEqual(Array(3).fill([null, ENTRIES]));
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
