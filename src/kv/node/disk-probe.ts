/**
 * Keeps the free space of the data directory and its reserve up to date, and tests the disk while the log is idle. All
 * of it runs off the event loop, which must be able to report a file system that hangs.
 */

import { constants, existsSync, statSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { join } from 'node:path';
import { statVolume } from '../../file-system.ts';
import {
  type Clock,
  type DiskSpace,
  DurationHistogram,
  diskSpace,
  every,
  type LogStorage,
  type ReplicaHost,
  spaceOf,
  spareBytes,
} from '../../raft/index.ts';
import type { DiskReserve } from './disk-reserve.ts';

const SPACE_INTERVAL_MS = 100;
/** With this much spare space and an idle log, the free space is read only every `QUIET_INTERVAL_MS`. */
const AMPLE_BYTES = 1024 ** 3;
const QUIET_INTERVAL_MS = 1_000;
const SYNC_INTERVAL_MS = 2_000;
/** Measuring the engines reads the size of every file, so it may take only this share of the time. */
const MEASURE_SHARE = 1 / 100;
/** The size of the engines only sets that of the reserve, which is not urgent while space is ample. */
const AMPLE_MEASURE_MS = 60_000;
const PROBE_FILE = 'disk-probe';

async function writeAndSync(dataDir: string, flags: number, durations?: DurationHistogram): Promise<void> {
  const file = await open(join(dataDir, PROBE_FILE), constants.O_WRONLY | flags);
  try {
    await file.write('\n', 0);
    const startMs = performance.now();
    await file.datasync();
    durations?.record(performance.now() - startMs);
  } finally {
    await file.close();
  }
}

/** Resolves once the disk has responded, even with an error. Changes nothing in a directory that no node has used. */
export const diskResponds = (dataDir: string): Promise<void> => writeAndSync(dataDir, 0).catch(() => undefined);

const fullest = (spaces: readonly DiskSpace[]): DiskSpace =>
  spaces.reduce((a, b) => (spareBytes(b) < spareBytes(a) ? b : a));

export class DiskProbe {
  /** Of the file system that holds the log or, if `state/` is on one that is closer to its write limit, of that one. */
  space: DiskSpace;
  readonly syncDurations = new DurationHistogram();
  readonly #dataDir: string;
  /** One directory on each file system. */
  readonly #volumes: readonly string[];
  readonly #clock: Clock;
  readonly #running = new Set<Promise<void>>();
  #closed = false;

  constructor(dataDir: string, logDirectory: string, clock: Clock) {
    this.#dataDir = dataDir;
    const state = existsSync(join(dataDir, 'state')) ? join(dataDir, 'state') : dataDir;
    this.#volumes = statSync(state).dev === statSync(logDirectory).dev ? [logDirectory] : [logDirectory, state];
    this.#clock = clock;
    this.space = fullest(this.#volumes.map(diskSpace));
  }

  /** @param fatal called if the disk reports an I/O error */
  start({ disk }: ReplicaHost, log: LogStorage, fatal: (error: Error) => void): void {
    let last = { syncs: -1, atMs: 0 };
    const readSpace = async (): Promise<void> => {
      last = { syncs: log.stats().syncs, atMs: this.#clock.monotonicMs() };
      const volumes = await disk.track('state', Promise.all(this.#volumes.map(statVolume)));
      this.space = fullest(volumes.map(spaceOf));
    };
    this.#repeat(SPACE_INTERVAL_MS, fatal, () => {
      const isQuiet = log.stats().syncs === last.syncs && spareBytes(this.space) > AMPLE_BYTES;
      return isQuiet && this.#clock.monotonicMs() - last.atMs < QUIET_INTERVAL_MS ? null : readSpace();
    });
    let syncs = -1;
    this.#repeat(SYNC_INTERVAL_MS, fatal, async () => {
      // A log with a waiting write is not idle, and a slow probe that completes would count as progress of that write.
      const isIdle = log.stats().syncs === syncs && disk.waitMs('log') === 0;
      // The first probe creates the file that `diskResponds` needs at the next start.
      const isDue = syncs === -1 || isIdle;
      if (isDue) await disk.track('log', writeAndSync(this.#dataDir, constants.O_CREAT, this.syncDurations));
      syncs = log.stats().syncs;
    });
  }

  /** @param outOfSpace true while the log or an engine cannot write */
  maintain(reserve: DiskReserve, dataBytes: () => Promise<number>, outOfSpace: () => boolean): void {
    let data = { bytes: 0, untilMs: 0 };
    let seen: DiskSpace | null = null;
    const update = async (): Promise<void> => {
      seen = this.space;
      const startMs = performance.now();
      if (startMs >= data.untilMs) {
        const bytes = await dataBytes();
        const pauseMs = Math.min((performance.now() - startMs) / MEASURE_SHARE, AMPLE_MEASURE_MS);
        const minPauseMs = spareBytes(this.space) > AMPLE_BYTES ? AMPLE_MEASURE_MS : SYNC_INTERVAL_MS;
        data = { bytes, untilMs: startMs + Math.max(minPauseMs, pauseMs) };
      }
      await reserve.update(this.space, data.bytes, outOfSpace());
    };
    // The reserve is optional, so the other users of the disk report its errors.
    const ignore = (): void => {};
    this.#repeat(SPACE_INTERVAL_MS, ignore, () => (seen !== this.space || outOfSpace() ? update() : null));
  }

  /** Resolves once the data directory is no longer in use. */
  async close(): Promise<void> {
    this.#closed = true;
    await Promise.all(this.#running);
  }

  /** @param work returns null if there is nothing to do */
  #repeat(intervalMs: number, fatal: (error: Error) => void, work: () => Promise<void> | null): void {
    every(this.#clock, intervalMs, () => {
      const running = this.#closed ? null : work();
      if (running === null) return null;
      // A lack of space or descriptors is handled where the node needs them.
      const done = running.catch((error: NodeJS.ErrnoException) => (error.code === 'EIO' ? fatal(error) : undefined));
      this.#running.add(done);
      return done.then(() => this.#running.delete(done));
    });
  }
}
