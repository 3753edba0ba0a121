/** Feeds the records of a move from the source's state into a page stream: all of them, or those that changed. */
import type { Work } from '../../../raft/index.ts';
import type { ScanProgress, SlotRanges, SlotResponse } from '../../../shardctrl/index.ts';
import type { Export, KvStateMachine } from '../../storage/store/index.ts';
import { type PageStream, workOf } from './page-stream.ts';

/** Large, because only the last page shares its commit with the install. */
const CUTOVER_PAGE: Work = { rows: 1_024, bytes: 512 * 1024 };

export interface CopyJob {
  readonly slots: SlotRanges;
  readonly machine: KvStateMachine;
  readonly stream: PageStream;
  readonly pageSize: () => Work;
  /** Awaited before each page is sent. */
  readonly pace: (work: Work) => Promise<void>;
  /** True once no further page should be read. The first page is always sent. */
  readonly shouldStop: () => boolean;
}

/** Valid only if the stream has no rejection. */
export interface Copied {
  /** The sequence number after which changes remain to be copied. */
  readonly upTo: number;
  readonly scan?: ScanProgress;
}

/** Copies records from `cursor` on. The rows of all entries up to `begin_export` must have reached the engine. */
export async function copyRecords(job: CopyJob, cursor: string | null): Promise<Copied> {
  const { machine, slots, stream } = job;
  const records = machine.exportRecords(slots, cursor === null ? null : Buffer.from(cursor, 'base64'));
  // The first page opens the import, so it is sent even if the slots are empty. No other page follows until it is
  // confirmed: the destination may reject the move, and the round trip decides whether to compress.
  const first = await records.next(job.pageSize());
  await job.pace(workOf(first));
  await stream.write(first);
  await stream.drain();
  if (!job.shouldStop()) await sendPages(job, records);
  const next = records.position?.toString('base64') ?? null;
  const scan = { cursor: next, keys: records.keys, bytes: records.bytes, totalBytes: machine.slotTotals(slots).bytes };
  // The scan cannot see deletions, and an earlier attempt may have copied a key that has been deleted since. The
  // catch-up must therefore start with the first change after `begin_export`, not with those after this scan.
  return { upTo: 0, scan };
}

/** Copies the changes after sequence number `since`. */
export async function copyChanges(job: CopyJob, since: number): Promise<Copied> {
  const changes = job.machine.exportChanges(job.slots, since);
  await sendPages(job, changes);
  return { upTo: changes.position };
}

/** Copies the last changes of frozen slots and sends `install`, unless the job should stop first. */
export async function copyAndInstall(job: CopyJob, since: number, install: Buffer): Promise<Copied | SlotResponse> {
  const { machine, slots, stream } = job;
  const changes = machine.exportChanges(slots, since);
  while (stream.rejection === null && !job.shouldStop()) {
    const page = await changes.next(CUTOVER_PAGE);
    if (changes.isDone) return stream.endWith(page, install);
    await stream.write(page);
  }
  await stream.drain();
  return { upTo: changes.position };
}

async function sendPages({ stream, pageSize, pace, shouldStop }: CopyJob, records: Export): Promise<void> {
  while (!records.isDone && stream.rejection === null) {
    const page = await records.next(pageSize());
    await pace(workOf(page));
    if (page.length > 0) await stream.write(page);
    if (shouldStop()) break;
  }
  await stream.drain();
}
