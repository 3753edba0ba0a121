/** Runs the steps of a move between two test shards. */

import type { PageRecord } from '../../../../../src/kv/api/format/page-codec.ts';
import type { CopyJob } from '../../../../../src/kv/reshard/migration/copy-slots.ts';
import { PageStream } from '../../../../../src/kv/reshard/migration/page-stream.ts';
import type { KvResult, KvStateMachine } from '../../../../../src/kv/storage/store/index.ts';
import type { FreezeReceipt, MoveId, SlotRanges, SlotResponse } from '../../../../../src/shardctrl/index.ts';
import { containsSlot, slotOfKey } from '../../../../../src/shardctrl/index.ts';
import type { Machine } from './machine.ts';

/** A single or replicated state machine. */
export type Shard = Pick<Machine, 'machine' | 'run'>;

/** For an `install` whose origin does not matter. */
export const HANDOFF = { freeze: [1, 1], inherited: [] } as const;

/** `count` different keys of these slots. */
export function keysIn(slots: SlotRanges, count: number, prefix = 'k'): string[] {
  const keys: string[] = [];
  for (let i = 0; keys.length < count; i++) {
    const key = `${prefix}${i}`;
    if (containsSlot(slots, slotOfKey(Buffer.from(key)))) keys.push(key);
  }
  return keys;
}

/** Exports all records, then all tracked changes. */
export async function exportAll(source: Shard, slots: SlotRanges, maxBytes = 300): Promise<PageRecord[][]> {
  return [...(await exportSince(source, slots, null, maxBytes)), ...(await exportSince(source, slots, 0, maxBytes))];
}

export async function exportSince(
  source: Shard,
  slots: SlotRanges,
  since: number | null,
  maxBytes = 300,
): Promise<PageRecord[][]> {
  const pages: PageRecord[][] = [];
  const records =
    since === null ? source.machine.exportRecords(slots, null) : source.machine.exportChanges(slots, since);
  do pages.push(await records.next({ rows: Number.POSITIVE_INFINITY, bytes: maxBytes }));
  while (!records.isDone);
  return pages;
}

/** An unthrottled copy for move 7, which hands each page to `send`. */
export function copyJob(
  machine: KvStateMachine,
  slots: SlotRanges,
  send: (page: Buffer) => Promise<SlotResponse>,
): CopyJob {
  const clock = { monotonicMs: () => 0 };
  const stream = new PageStream({ clock, move: 7, slots, send: ([page]) => send(page!) });
  const pageSize = () => ({ rows: 256, bytes: 32 * 1024 });
  return { machine, slots, stream, pageSize, pace: () => stream.drain(), shouldStop: () => false };
}

export async function importPages(
  destination: Shard,
  move: MoveId,
  slots: SlotRanges,
  pages: readonly (readonly PageRecord[])[],
): Promise<void> {
  for (const records of pages) expectOk(await destination.run({ kind: 'page', move, slots, records }));
}

function expectOk(result: KvResult): void {
  if (result.kind !== 'ok') throw new Error(`a page was answered with ${JSON.stringify(result)}`);
}

export async function freeze(source: Shard, move: MoveId, slots: SlotRanges, round = 1): Promise<FreezeReceipt> {
  const response = await source.run({ kind: 'freeze', move, round, slots });
  if (response.kind !== 'frozen') throw new Error(`Freeze was answered with ${JSON.stringify(response)}`);
  return response.receipt;
}

export function install(
  destination: Shard,
  move: MoveId,
  slots: SlotRanges,
  receipt: Pick<FreezeReceipt, 'digest' | 'revision' | 'clockMs'>,
  round = 1,
): Promise<KvResult> {
  const { digest, revision, clockMs } = receipt;
  return destination.run({ kind: 'install', move, round, slots, digest, revision, clockMs, handoff: HANDOFF });
}

/** Runs a complete move and returns the result of `install`. */
export async function moveSlots(from: Shard, to: Shard, move: MoveId, slots: SlotRanges): Promise<SlotResponse> {
  await from.run({ kind: 'begin_export', move, slots });
  const receipt = await freeze(from, move, slots);
  await importPages(to, move, slots, await exportAll(from, slots));
  const response = await install(to, move, slots, receipt);
  if (response.kind !== 'installed') throw new Error(`Install was answered with ${JSON.stringify(response)}`);
  await from.run({ kind: 'release', move, slots });

  return response;
}
