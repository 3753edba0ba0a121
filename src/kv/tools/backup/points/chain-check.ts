/** Compares the stored files of a chain with their checksums. See "Corruption" in docs/design/backup.md. */
import { ignore, sleep } from '../../../client/abort.ts';
import type { ClientClock } from '../../../client/system-ports.ts';
import { BackupReader, readStoredFile } from '../archive/backup-reader.ts';
import { type DataFile, KeyError, MANIFEST_FILE } from '../archive/manifest.ts';
import { BackupError, folderOf, readAhead, type Storage, StorageError, type Target } from '../archive/target.ts';
import { type Base, type Chain, type Entry, missingFile, readCatalog } from './catalog.ts';
import { OWNER_FILE } from './ownership.ts';
import { corruptionMarker, HOUR_MS, pointFolder, readPoint, type StoredPoint } from './point-file.ts';

/** What a slow check reads per interval, unless it would then take longer than `MAX_SLOW_CHECK_MS`. */
const SLOW_PACE = { files: 20, bytes: 1024 * 1024 };
const MAX_SLOW_CHECK_MS = 12 * HOUR_MS;
const FILES_PER_POINT = 3;
/** A file counts as lost after this many failed reads, each at a time when the storage served another file. */
const MAX_FAILED_READS = 24;
const RETRY_MS = 2_500;

export interface CheckOptions {
  readonly storage: Storage;
  readonly secret: Buffer | null;
  readonly clock: ClientClock;
  readonly intervalMs: number;
  readonly signal: AbortSignal;
  readonly log: (level: 'warn', message: string) => void;
}

export interface Corruption {
  /** Names the file. */
  readonly problem: string;
  /** The time of the last point before the file, if the check has shown that it is intact. */
  readonly restorable: string | null;
  /** The marker for the first point that is lost. Absent if a listing shows the loss, or later points may be intact. */
  readonly marker?: string;
}

/** A file stays unreadable although the storage works, as with a bad sector. */
class Unreadable extends BackupError {}

/**
 * Checks the files from a base up to the point `name`. Resolves to null if they are intact.
 * @param baseOrder the order of that base. Earlier parts of the target are not listed.
 * @throws StorageError if the target cannot be listed, or the signal's reason. A failed read is retried.
 */
export async function checkChain(options: CheckOptions, name: string, baseOrder: number, pace: 'fast' | 'slow') {
  const check = async (fromOrder: number, isSlow: boolean): Promise<Corruption | null> => {
    const { entries } = await readCatalog(options.storage, options.secret, fromOrder);
    const last = entries.findLast((entry) => entry.name === name);
    if (last === undefined) return { problem: `${name} is missing`, restorable: null };
    return findCorruption(options, last, isSlow ? slowPace(options, last.chain) : async () => {});
  };
  // One wrong response or incomplete listing must not cost a full backup, so only a second finding counts.
  return (await check(baseOrder, pace === 'slow')) && check(0, false);
}

/** Checks a chain that has ended, and marks it if it is corrupt. Resolves to true if it is intact. */
export async function checkEndedChain(options: CheckOptions, { entries }: Chain): Promise<boolean> {
  const corruption = await checkChain(options, entries.at(-1)!.name, entries[0]!.order, 'fast');
  if (corruption !== null) await markCorruption(options, corruption, 'earlier restore points are corrupt');
  return corruption === null;
}

/** Logs a corruption and stores its marker. Only listings need the marker, so a failure to store it is ignored. */
export async function markCorruption(options: CheckOptions, { problem, marker }: Corruption, consequence: string) {
  options.log('warn', `${consequence}: ${problem}`);
  if (marker !== undefined) await options.storage.put(marker, Buffer.from(`${problem}\n`)).catch(ignore);
}

/** Compares the files of a base with its manifest. Rejects with a `BackupError` that names the first bad file. */
export async function checkBase(
  storage: Target,
  { path }: Base,
  secret: Buffer | null,
  onFile?: () => void,
): Promise<void> {
  const folder = folderOf(storage, path);
  const { manifest } = await BackupReader.open(folder, secret).catch((error: unknown) => {
    throw error instanceof KeyError ? new BackupError(`${path}${MANIFEST_FILE} belongs to another backup`) : error;
  });
  const read = (file: DataFile): Promise<void> => readStoredFile(folder, file).then(ignore);
  for await (const _ of readAhead(manifest.files, read, ({ bytes }) => bytes)) onFile?.();
}

async function findCorruption(options: CheckOptions, last: Entry, pace: (bytes: number) => Promise<void>) {
  const { secret } = options;
  const storage = retryingReader(options, pace);
  const { base } = last.chain;
  const entries = [last];
  while (entries.at(-1)!.previous !== null) entries.push(entries.at(-1)!.previous!);
  entries.reverse();
  const readChanges = async (entry: Entry) => {
    const point = await readPoint(storage, entry.name, secret);
    const folder = folderOf(storage, pointFolder(point.order));
    // The first point is restored from its base alone.
    const files = entry.previous === null ? [] : point.files;
    for (const file of files) if (file.shard === 'changes') await readStoredFile(folder, file);
    const leases = Promise.all(files.flatMap((file) => (file.shard === 'leases' ? readStoredFile(folder, file) : [])));
    return { point, leaseError: await leases.then(ignore, (error: Error) => error) };
  };
  let intact: StoredPoint | undefined;
  let checked = 0;
  let losesLaterPoints = base !== null;
  try {
    if (base === null) throw new BackupError(await missingFile(options.storage, secret, last.chain));
    await checkBase(storage, base, secret);
    for await (const { point, leaseError } of readAhead(entries, readChanges)) {
      if (intact !== undefined && point.previous?.sha256 !== intact.sha256)
        throw new BackupError(`${intact.name} is not the file that ${point.name} follows`);
      // Each point stores all leases, so no other point needs these files.
      losesLaterPoints = !leaseError;
      if (leaseError) throw leaseError;
      intact = point;
      checked++;
    }
    return null;
  } catch (error) {
    if (!(error instanceof BackupError) || error instanceof StorageError) throw error;
    const marker = losesLaterPoints && !(error instanceof Unreadable) && corruptionMarker(entries[checked]!.name);
    return { problem: error.message, restorable: intact?.created ?? null, ...(marker && { marker }) };
  }
}

/** Returns a function to await after each read. Concurrent reads share the rate. */
function slowPace({ clock, intervalMs, signal }: CheckOptions, { base, entries, storedBytes }: Chain) {
  const intervals = (files: number, bytes: number): number => files / SLOW_PACE.files + bytes / SLOW_PACE.bytes;
  const total = intervals(FILES_PER_POINT * entries.length, storedBytes + (base?.storedBytes ?? 0));
  const unitMs = Math.min(intervalMs, MAX_SLOW_CHECK_MS / total);
  let dueMs = 0;
  return (bytes: number): Promise<void> => {
    const nowMs = clock.monotonicMs();
    dueMs = Math.max(dueMs, nowMs) + unitMs * intervals(1, bytes);
    return sleep(clock, dueMs - nowMs, signal);
  };
}

/** Retries each read, because a check that started over after every error might never reach the end of a long chain. */
function retryingReader({ storage, clock, signal, log }: CheckOptions, pace: (bytes: number) => Promise<void>): Target {
  let hasWarned = false;
  const get = async (name: string): Promise<Buffer | null> => {
    for (let failures = 0; ; await sleep(clock, RETRY_MS, signal)) {
      signal.throwIfAborted();
      try {
        const bytes = await storage.get(name);
        await pace(bytes?.length ?? 0);
        return bytes;
      } catch (error) {
        if (!(error instanceof StorageError)) throw error;
        if (!hasWarned) log('warn', `the check of the restore points is delayed; will retry: ${error.message}`);
        hasWarned = true;
        failures = (await storage.get(OWNER_FILE).catch(ignore)) ? failures + 1 : 0;
        if (failures === MAX_FAILED_READS) throw new Unreadable(error.message);
      }
    }
  };
  return { ...folderOf(storage, ''), location: storage.location, get };
}
