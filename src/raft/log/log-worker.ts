/**
 * The worker thread that writes and syncs batches from the shared ring. It uses synchronous I/O, because LevelDB
 * compactions can occupy libuv's thread pool and would stall commits.
 */
import { type MessagePort, parentPort, receiveMessageOnPort, workerData } from 'node:worker_threads';
import { NodeLogFiles } from './node-log-files.ts';
import { asError, LogClosedError } from './segments/log-error.ts';
import { isDiskFull } from './segments/log-files.ts';
import { SegmentedLog, type SegmentedLogOptions } from './segments/segmented-log.ts';
import type { StoredGroup, StoredRun } from './segments/stored-group.ts';
import { decodeArguments, type Frame, FrameKind, RingReader, SharedControl } from './shared-ring.ts';

export interface LogWorkerData extends Omit<SegmentedLogOptions, 'salt'> {
  readonly directory: string;
  readonly endMarkFile: string | undefined;
  readonly salt: Uint8Array;
  readonly control: SharedArrayBuffer;
  readonly ring: SharedArrayBuffer;
}

/** A message to the main thread. Null signals that `SharedControl` has changed. */
export type LogWorkerMessage =
  | null
  | { readonly kind: 'opened'; readonly groups: StoredGroup[]; readonly fresh: boolean }
  | { readonly kind: 'failed'; readonly name: string; readonly message: string; readonly code: string | null }
  | { readonly kind: 'read'; readonly runs: StoredRun[] }
  | { readonly kind: 'closed' };

type Post = (message: LogWorkerMessage, transfer?: ArrayBuffer[]) => void;

/** Target size of one write and sync. Batches are never split. */
const MAX_SYNC_BYTES = 4 * 1024 * 1024;
const MAINTENANCE_BYTES = 256 * 1024;
const SYNC_MARKER_DELAY_MS = 20;
const RETRY_FULL_MS = 100;
/** How often to look for deleted or shortened segments. A sync checks only the last one. */
const CHECK_INTERVAL_MS = 1_000;
const NO_FRAMES: readonly Frame[] = [];

function main(): void {
  const port = parentPort;
  if (port === null) throw new Error('invariant: the log worker runs in a worker thread only');
  const post: Post = (message, transfer = []) => port.postMessage(message, transfer);
  try {
    const data = workerData as LogWorkerData;
    const control = new SharedControl(data.control);
    const receiveLarge = (): ArrayBuffer => {
      const received = receiveMessageOnPort(port) as { message: ArrayBuffer } | undefined;
      if (received === undefined) throw new Error('invariant: a large frame was announced and not sent');
      return received.message;
    };
    const ring = new RingReader(control, data.ring, receiveLarge);
    const files = new NodeLogFiles(data.directory, control.syncDurations, data.endMarkFile);
    const log = openLog(files, data, control, port);
    files.retryOverwrites((overwrite) => retryUntilWritten(control, overwrite));
    try {
      serve(log, files, control, ring, post);
    } catch (error) {
      log.abandon();
      throw error;
    }
    log.close();
    post({ kind: 'closed' });
  } catch (thrown) {
    if (thrown instanceof LogClosedError) return post({ kind: 'closed' });
    const error = asError(thrown);
    const code = isDiskFull(error) ? 'ENOSPC' : (error as { code?: unknown }).code;
    post({ kind: 'failed', name: error.name, message: error.message, code: typeof code === 'string' ? code : null });
  }
}

/** A separate function, so that the long-lived stack frame of `main` does not retain the recovered entries. */
function openLog(files: NodeLogFiles, data: LogWorkerData, control: SharedControl, port: MessagePort): SegmentedLog {
  const { log, recovered, fresh } = SegmentedLog.open(files, {
    segmentBytes: data.segmentBytes,
    zeroAheadBytes: data.zeroAheadBytes,
    headroomBytes: data.headroomBytes ?? 0,
    salt: Buffer.from(data.salt),
  });
  shareStats(log, control);
  const bodies = new Set(recovered.flatMap((group) => group.runs.map((run) => run.body.buffer as ArrayBuffer)));
  port.postMessage({ kind: 'opened', groups: recovered, fresh } satisfies LogWorkerMessage, [...bodies]);
  return log;
}

function serve(log: SegmentedLog, files: NodeLogFiles, control: SharedControl, ring: RingReader, post: Post): void {
  let checkedMs = performance.now();
  for (let closing = false; !closing;) {
    if (performance.now() - checkedMs >= CHECK_INTERVAL_MS) {
      files.checkSegments();
      checkedMs = performance.now();
    }
    const frames = ring.take(MAX_SYNC_BYTES);
    if (frames.length === 0) {
      log.sync();
      const hasMore = log.maintain(MAINTENANCE_BYTES);
      shareStats(log, control);
      if (!hasMore) sleep(log, control, ring.position);
      continue;
    }
    serveRetention(log, frames, post);
    const batches = batchesOf(frames);
    const bytes = batches.reduce((sum, batch) => sum + batch.length, 0);
    let extraFrames: readonly Frame[] | null = NO_FRAMES;
    if (bytes > 0) {
      if (log.append(batches) === 'full') extraFrames = waitForSpace(log, control, ring, post);
      if (extraFrames === null) return;
      log.sync();
    }
    if (frames.some(({ kind }) => kind === FrameKind.Shrink)) log.shrink();
    closing = isClosing(frames) || isClosing(extraFrames);
    shareStats(log, control);
    ring.release(batches.length + batchesOf(extraFrames).length);
    post(null);
    // Old segments are normally cleaned when the ring is empty, which never happens under load. Cleaning here as well,
    // in proportion to the write, keeps the log from growing without bound. The next sync covers the copies.
    if (log.maintain(Math.min(MAX_SYNC_BYTES, Math.max(MAINTENANCE_BYTES, bytes)))) shareStats(log, control);
  }
  // The next start reads every segment that is left.
  do log.sync();
  while (log.maintain(MAX_SYNC_BYTES));
}

/** Handles the Retain and Read frames. They go ahead of the batches, which may compact the entries to retain. */
function serveRetention(log: SegmentedLog, frames: readonly Frame[], post: Post): void {
  for (const { kind, bytes } of frames) {
    if (kind === FrameKind.Retain) log.retain(...decodeArguments(bytes));
    if (kind !== FrameKind.Read) continue;
    const runs = log.readRetained(...decodeArguments(bytes));
    post({ kind: 'read', runs }, [...new Set(runs.map(({ body }) => body.buffer as ArrayBuffer))]);
  }
}

const batchesOf = (frames: readonly Frame[]): Buffer[] =>
  frames.filter((frame) => frame.kind === FrameKind.Batch).map((frame) => frame.bytes);

/** Waits for the next frame or check. After a short idle time, it records the last sync (see `writeSyncMarker`). */
function sleep(log: SegmentedLog, control: SharedControl, seen: number): void {
  if (!log.endsWithMarker && control.writtenWithin(seen, SYNC_MARKER_DELAY_MS)) return;
  log.writeSyncMarker();
  control.writtenWithin(seen, log.starved ? RETRY_FULL_MS : CHECK_INTERVAL_MS);
}

const isClosing = (frames: readonly Frame[]): boolean => frames.some((frame) => frame.kind === FrameKind.Close);

/**
 * Retries until the blocked writes succeed. Keeps consuming frames, since one may hold a compaction that frees space.
 * Returns those frames, whose bytes are no longer valid, or null if the log was closed.
 */
function waitForSpace(log: SegmentedLog, control: SharedControl, ring: RingReader, post: Post): Frame[] | null {
  const extraFrames: Frame[] = [];
  control.full = true;
  for (let result = 'full'; result === 'full';) {
    // The log has copied the blocked batches. Their space in the ring is freed, so that the main thread can send a
    // compaction, but none is reported as durable.
    ring.release(0);
    post(null);
    if (control.stoppedWithin(RETRY_FULL_MS)) return null;
    const more = ring.take(MAX_SYNC_BYTES);
    extraFrames.push(...more);
    serveRetention(log, more, post);
    result = log.append(batchesOf(more));
    shareStats(log, control);
  }
  control.full = false;
  return extraFrames;
}

/** Blocks until `overwrite` returns true. Throws `LogClosedError` if the log is closed first. */
function retryUntilWritten(control: SharedControl, overwrite: () => boolean): void {
  const wasFull = control.full;
  control.full = true;
  do {
    if (control.stoppedWithin(RETRY_FULL_MS)) throw new LogClosedError('the log was closed while its disk was full');
  } while (!overwrite());
  control.full = wasFull;
}

function shareStats(log: SegmentedLog, control: SharedControl): void {
  const { segments, bytes, syncs, records } = log.stats();
  control.writeStats([segments, bytes, syncs, records]);
  control.starved = log.starved;
  control.exhausted = log.exhausted;
}

main();
