/** Runs a continuous backup of a simulated cluster, and reads its points. */
import { ok } from 'node:assert';
import { gzipSync } from 'node:zlib';
import { decodeStoredItem } from '../../src/kv/api/format/backup-page.ts';
import { decodeRecord } from '../../src/kv/api/format/record-codec.ts';
import type { KvRecord } from '../../src/kv/storage/store/index.ts';
import type { Restorable } from '../../src/kv/tools/backup/archive/backup-reader.ts';
import { StorageError } from '../../src/kv/tools/backup/archive/target.ts';
import { ContinuousBackup, type FollowOptions } from '../../src/kv/tools/backup/points/continuous-backup.ts';
import type { SimScheduler } from './clock.ts';
import { clientClock } from './sim-http.ts';

export interface SimFollowOptions extends Partial<FollowOptions> {
  readonly client: FollowOptions['client'];
  readonly storage: FollowOptions['storage'];
  /** Awaited before each write or deletion. */
  readonly beforeChange?: (name: string) => unknown;
}

/** After `kill`, the command cannot change the storage any more, not even to clean up. */
export function startFollowing(scheduler: SimScheduler, { storage, beforeChange, ...options }: SimFollowOptions) {
  const stop = new AbortController();
  const change = async (name: string): Promise<void> => {
    await beforeChange?.(name);
    if (stop.signal.aborted) throw new StorageError('killed');
  };
  const done = new ContinuousBackup({
    clock: clientClock(scheduler),
    signal: stop.signal,
    secret: null,
    intervalMs: 1_000,
    keepMs: 86_400_000,
    access: true,
    onPoint() {},
    onBase() {},
    log() {},
    writer: { gzip: gzipSync },
    storage: {
      location: storage.location,
      get: (name) => storage.get(name),
      list: (path) => storage.list(path),
      put: (name, bytes) => change(name).then(() => storage.put(name, bytes)),
      remove: (name) => change(name).then(() => storage.remove(name)),
    },
    ...options,
  }).run();
  return { done, kill: () => stop.abort() };
}

/** Rejects with an `AssertionError` if a key appears twice. */
export async function recordsOf(backup: Restorable): Promise<Map<string, KvRecord>> {
  const records = new Map<string, KvRecord>();
  for await (const group of backup.records()) {
    for (const { kind, key, row } of [...group].map(decodeStoredItem)) {
      if (kind !== 'key') continue;
      ok(!records.has(String(key)), `${key} appears twice`);
      records.set(String(key), decodeRecord(row));
    }
  }
  return records;
}
