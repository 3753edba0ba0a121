/**
 * Truncates LevelDB's logs to a prefix of the writes after a power failure.
 *
 * LevelDB does not sync its logs, even on rotation, and its recovery continues past a broken record or a lost log tail.
 * That would leave gaps in the state. This module runs first: at the first broken record or sequence gap, it truncates
 * that log and removes all later ones.
 *
 *   log      := batch*                      records (record-format.ts) of "%06d.log" files, in order of number
 *   batch    := sequence u64le              of its first operation; one more for each further one
 *               count    u32le
 *               operation*
 *
 * The discarded writes were never flushed, so the Raft log still has them and replays them.
 */
import { readFile, truncate, unlink } from 'node:fs/promises';
import { join } from 'node:path';
import { syncDirectory, syncFile } from '../../../../file-system.ts';
import type { LevelManifest } from './manifest.ts';
import { walkRecords } from './record-format.ts';

export const BATCH_HEADER_BYTES = 12;

export interface LogRepair {
  /** The truncation, or null if there was none. */
  readonly cut: {
    readonly file: string;
    readonly atBytes: number;
    readonly lostBytes: number;
    readonly reason: string;
  } | null;
  /** Logs removed because they come after the break. */
  readonly removed: readonly string[];
}

export function logNumber(name: string): number | null {
  const digits = /^(\d+)\.log$/.exec(name)?.[1];
  return digits === undefined ? null : Number(digits);
}

/** Returns the logs that LevelDB would replay, oldest first. */
export function liveLogs(names: readonly string[], manifest: LevelManifest): { name: string; number: number }[] {
  return names
    .map((name) => ({ name, number: logNumber(name) ?? -1 }))
    .filter(({ number }) => number >= manifest.logNumber || (number > 0 && number === manifest.prevLogNumber))
    .filter(({ number }) => number >= 0)
    .sort((a, b) => a.number - b.number);
}

/** Checks that the sequence numbers of batches are contiguous, also across files. */
class SequenceCheck {
  readonly #startMax: number;
  #next: number | null = null;

  constructor(lastSequence: number) {
    // The MANIFEST records the sequence number at the end of a compaction, so it may be ahead of the log's start.
    this.#startMax = lastSequence + 1;
  }

  get started(): boolean {
    return this.#next !== null;
  }

  /** Returns the reason to reject the batch, or null. */
  accept(batch: Buffer): string | null {
    if (batch.length < BATCH_HEADER_BYTES) return 'a batch is too short';
    const sequence = batch.readUInt32LE(0) + batch.readUInt32LE(4) * 2 ** 32;
    const count = batch.readUInt32LE(8);
    const follows = this.#next === null ? sequence <= this.#startMax : sequence === this.#next;
    if (!follows) return `batches before number ${sequence} are missing`;
    this.#next = sequence + count;
    return null;
  }
}

async function cut(path: string, atBytes: number): Promise<void> {
  await truncate(path, atBytes);
  await syncFile(path);
}

async function removeAll(directory: string, names: readonly string[]): Promise<void> {
  for (const name of names) await unlink(join(directory, name));
  if (names.length > 0) await syncDirectory(directory);
}

/** Repairs a closed database whose directory lists `names`. Idempotent, even if interrupted by a crash. */
export async function repairLevelLogs(
  directory: string,
  names: readonly string[],
  manifest: LevelManifest,
): Promise<LogRepair> {
  if (manifest.tornAt !== null) await cut(join(directory, manifest.file), manifest.tornAt);
  const logs = liveLogs(names, manifest);
  const later = (from: number): string[] => logs.slice(from).map(({ name }) => name);
  const sequence = new SequenceCheck(manifest.lastSequence);
  for (const [i, { name, number }] of logs.entries()) {
    if (i === 0 && manifest.logNumber > 0 && number > manifest.logNumber) {
      // The log that the MANIFEST names is lost, so later logs may follow a gap.
      await removeAll(directory, later(0));
      return { cut: null, removed: later(0) };
    }
    const file = await readFile(join(directory, name));
    const { end, broken } = walkRecords(file, (batch) => sequence.accept(batch));
    const fileBytes = file.length;
    // Frees the memory without waiting for a garbage collection. A small file is a part of a shared buffer.
    if (fileBytes === file.buffer.byteLength) file.buffer.transfer(0);
    // A rotated log is never empty. If this one is, the start of the next cannot be validated.
    const lostStart = !sequence.started && i < logs.length - 1;
    if (broken === null && !lostStart) continue;
    // Remove later logs first, so that after a crash here the next run still finds the break.
    await removeAll(directory, later(i + 1));
    if (broken === null) return { cut: null, removed: later(i + 1) };
    await cut(join(directory, name), end);
    const lost = { file: name, atBytes: end, lostBytes: fileBytes - end, reason: broken };
    return { cut: lost, removed: later(i + 1) };
  }
  return { cut: null, removed: [] };
}
