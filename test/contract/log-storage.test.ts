/** Runs the `LogStorage` contract against each implementation, with small segments to force rollovers. */
import { randomBytes } from 'node:crypto';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type LogStorage, openLogStorage } from '../../src/raft/index.ts';
import { NodeLogFiles } from '../../src/raft/log/node-log-files.ts';
import { SeededRandom } from '../../src/seeded-random.ts';
import { systemClock } from '../raft/transport/system-clock.ts';
import { SimDisk } from '../support/disk.ts';
import { openInProcessLog } from '../support/in-process-log.ts';
import { SimLog } from '../support/sim-log.ts';
import { describeLogStorage, type LogFixture } from './log-storage.contract.ts';

const SEGMENT_BYTES = 16 * 1024;

async function realFixture(open: (directory: string) => Promise<LogStorage>): Promise<LogFixture> {
  const directory = await mkdtemp(join(tmpdir(), 'quorate-log-'));
  return {
    open: () => open(directory),
    crash: (log) => log.close(),
    dispose: () => rm(directory, { recursive: true }),
  };
}

describeLogStorage('on a worker, real files', () =>
  realFixture((directory) => openLogStorage({ directory, segmentBytes: SEGMENT_BYTES, zeroAheadBytes: 4096 })),
);

describeLogStorage('in process, real files', () =>
  realFixture(async (directory) =>
    openInProcessLog({
      files: new NodeLogFiles(directory),
      segmentBytes: SEGMENT_BYTES,
      zeroAheadBytes: 0,
      salt: randomBytes(8),
      schedule: (_step, run) => setImmediate(run),
    }),
  ),
);

describeLogStorage('simulated disk', async () => {
  const random = new SeededRandom(11);
  const disk = new SimDisk({ random });
  const clock = systemClock;
  return {
    open: async () => new SimLog({ disk, clock, random, segmentBytes: SEGMENT_BYTES }),
    crash: async () => disk.crash(),
    dispose: async () => {},
  };
});
