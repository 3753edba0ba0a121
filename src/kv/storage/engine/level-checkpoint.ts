/**
 * Copies an open LevelDB database. Tables are hard-linked, because LevelDB never modifies them or reuses their numbers.
 * The logs are copied and the MANIFEST is rewritten. Neither is synced: opening the copy replaces both durably.
 *
 * Writes pause only while the logs are copied. Reads and compactions continue throughout.
 *
 * On a busy node every asynchronous call takes a turn of the event loop, which can last milliseconds. The few calls that
 * neither sync nor copy data are therefore synchronous.
 */
import { mkdirSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import { constants, copyFile, link } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { syncFile } from '../../../file-system.ts';
import type { TableFile } from './compression-ratio.ts';
import { type Db, liveTables } from './level-binding.ts';
import { LevelView } from './level-range.ts';
import { liveLogs, repairLevelLogs } from './recovery/log-repair.ts';
import { type LevelManifest, readManifest } from './recovery/manifest.ts';
import { encodeManifest, nextManifestName } from './recovery/manifest-rewrite.ts';
import { tableName } from './recovery/table-format.ts';

const ATTEMPTS = 100;
const RETRY_MS = 2;
/** Scans wait for the writes that a checkpoint delays, and the replica stops applying once its buffer is full. */
const PIN_TIMEOUT_MS = 1_000;
const CONCURRENT_TABLES = 16;
/** Overwriting an existing link would destroy the source's table. */
const COPY_TABLE = constants.COPYFILE_EXCL | constants.COPYFILE_FICLONE;

interface CheckpointSource {
  readonly db: Db;
  readonly directory: string;
  /** See `readManifest`. */
  readonly recentManifest: LevelManifest | null;
  /** Runs `work` after the writes submitted so far, and before any later one. */
  readonly betweenWrites: <T>(work: () => Promise<T>) => Promise<T>;
}

interface PinnedVersion {
  readonly manifest: LevelManifest;
  /** Keeps compactions from deleting the manifest's tables. */
  readonly pin: LevelView;
}

/**
 * Creates the directory `target` with exactly the writes submitted before the call, and returns its files. A failure
 * leaves it incomplete.
 */
export async function writeCheckpoint(source: CheckpointSource, target: string): Promise<TableFile[]> {
  const { manifest, pin } = await pinPromptly(source, target);
  await linkTables(tablesOf(manifest), source.directory, target).finally(() => pin.close());
  const file = nextManifestName(manifest);
  writeFileSync(join(target, file), encodeManifest(manifest));
  writeFileSync(join(target, 'CURRENT'), `${file}\n`);
  // LevelDB would skip a corrupt record silently, and the source would not notice: it has the rows in memory.
  const names = readdirSync(target);
  const { cut, removed } = await repairLevelLogs(target, names, { ...manifest, tornAt: null });
  if (cut !== null || removed.length > 0) throw new Error(`a log of ${source.directory} is incomplete`);
  const others = [...liveLogs(names, manifest).map(({ name }) => name), file, 'CURRENT'].map((name) =>
    join(target, name),
  );
  return [
    ...Array.from(manifest.tables, ([number, { sizeBytes }]) => ({ path: join(target, tableName(number)), sizeBytes })),
    ...others.map((path) => ({ path, sizeBytes: statSync(path).size })),
  ];
}

/** Lets the writes continue at the timeout, but rejects only once nothing is added to `target` any more. */
async function pinPromptly(source: CheckpointSource, target: string): Promise<PinnedVersion> {
  let pinning!: Promise<PinnedVersion>;
  const version = await source.betweenWrites(() => {
    pinning = pinVersion(source, target);
    return Promise.race([pinning, sleep(PIN_TIMEOUT_MS, null, { ref: false })]);
  });
  if (version !== null) return version;
  await (await pinning).pin.close();
  throw new Error(`the files of ${source.directory} were not pinned within ${PIN_TIMEOUT_MS} ms`);
}

async function pinVersion(source: CheckpointSource, target: string): Promise<PinnedVersion> {
  mkdirSync(target);
  for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
    const version = await pinAndCopyLogs(source, target);
    if (version !== null) return version;
    await sleep(RETRY_MS);
  }
  throw new Error(`the MANIFEST of ${source.directory} did not match its tables in ${ATTEMPTS} attempts`);
}

const tablesOf = ({ tables }: LevelManifest): string[] => Array.from(tables.keys(), tableName);

/** Returns null if a compaction or a flush ended meanwhile. */
async function pinAndCopyLogs(
  { db, directory, recentManifest }: CheckpointSource,
  target: string,
): Promise<PinnedVersion | null> {
  // Listed first, so that a log cannot disappear unnoticed. Any log created later is empty.
  const names = readdirSync(directory);
  const before = new Set(liveTables(db).map(({ name }) => name));
  const pin = new LevelView(db);
  pin.releaseSnapshot();
  let version: PinnedVersion | null = null;
  try {
    const manifest = await readManifest(directory, names, recentManifest);
    // Equal tables before and after the pin are the pinned ones.
    if (manifest?.tables.size !== before.size || !tablesOf(manifest).every((name) => before.has(name))) return null;
    for (const { name } of liveLogs(names, manifest)) await copyFile(join(directory, name), join(target, name));
    version = { manifest, pin };
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
  } finally {
    if (version === null) await pin.close();
  }
  return version;
}

async function linkTables(names: readonly string[], from: string, to: string): Promise<void> {
  const queue = names.values();
  const worker = async (): Promise<void> => {
    for (const name of queue) await linkOrCopy(join(from, name), join(to, name));
  };
  const workers = Array.from({ length: CONCURRENT_TABLES }, worker);
  // After a failure the directory is removed, so no worker may still be adding to it.
  await Promise.allSettled(workers);
  await Promise.all(workers);
}

async function linkOrCopy(from: string, to: string): Promise<void> {
  const copy = (): Promise<void> => copyFile(from, to, COPY_TABLE).then(() => syncFile(to));
  // While LevelDB has a table open on Windows, no link to it can be deleted, and so neither could the checkpoint.
  if (process.platform === 'win32') return copy();
  // File systems report a lack of hard links with many different codes. Any other cause fails the copy too.
  return link(from, to).catch(copy);
}
