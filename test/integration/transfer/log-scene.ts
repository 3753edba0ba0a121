/** Logs with entries of different times, and the tools that copy them between two simulated clusters. */
import { expect } from 'vitest';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import type { Restorable } from '../../../src/kv/tools/backup/archive/backup-reader.ts';
import { type PrefixOptions, restorePrefix } from '../../../src/kv/tools/backup/restore-prefix.ts';
import { DestinationLimits } from '../../../src/kv/tools/destination-limits.ts';
import { BulkWriter } from '../../../src/kv/tools/import/bulk-writer.ts';
import type { Item } from '../../../src/kv/tools/import/items.ts';
import { rewindingWrites } from '../../../src/kv/tools/logs/unstamped-logs.ts';
import { backupOf } from '../../sim/restore/destination.ts';
import { collectBackup } from '../../support/collect-backup.ts';
import { LOG, PROTECTED } from '../logs/helpers.ts';
import type { Scene } from './mirror-scene.ts';

/** Appends each character of `values` as an entry. */
export async function append({ sleep }: Scene, client: QuorateClient, values: string, log = LOG): Promise<void> {
  for (const value of values) {
    await client.log(log).append(value);
    await sleep(5);
  }
}

export const entriesOf = async (client: QuorateClient, log = LOG) =>
  (await Array.fromAsync(client.log(log).read({ after: 'oldest' }))).map(
    ({ cursor, appendedAt, value }) => `${cursor} ${appendedAt?.getTime()} ${value}`,
  );

export const nextPosition = async (client: QuorateClient, log = LOG) =>
  Number((await client.log(log).append('next')).position);

export const expectProtected = (client: QuorateClient, log = LOG) =>
  expect(client.put(log, '0')).rejects.toMatchObject(PROTECTED);

export const exportOf = (client: QuorateClient, prefix = '') =>
  Array.fromAsync(client.list({ prefix })) as Promise<Item[]>;

/** Resolves to the number of items by outcome. */
export async function importInto(client: QuorateClient, items: readonly Item[]) {
  const counts: Record<string, number> = {};
  const writer = new BulkWriter(client, {
    protectsLogs: (await DestinationLimits.read(client)).protectsLogs,
    omit: (window) => rewindingWrites(client, window),
    onResult: (_, outcome) => (counts[outcome] = (counts[outcome] ?? 0) + 1),
  });
  await writer.addAll(ReadableStream.from(items), () => {});
  return counts;
}

export async function backUp({ from }: Scene, client: QuorateClient): Promise<Restorable> {
  const { pages, manifest } = await collectBackup(from.scheduler, { client });
  const backup = await backupOf(pages, { revision: Math.max(...manifest.shards.map((shard) => shard.revision)) });
  await backup.verify();
  return backup;
}

/** Restores a prefix after a dry run, which must predict the result. */
export async function restoreInto(
  { from }: Scene,
  client: QuorateClient,
  backup: Restorable,
  prefix = LOG,
  options: Partial<PrefixOptions> = {},
) {
  const selection = { kind: 'prefix', bytes: Buffer.from(prefix) } as const;
  const all = { client, selection, monotonicMs: () => from.scheduler.nowMs, ...options };
  const predicted = await restorePrefix(backup, { ...all, dryRun: true });
  const counts = await restorePrefix(backup, all);
  expect(counts).toEqual(predicted);
  return counts;
}
