/**
 * The `expire` command, and the scan with which the leader builds it. A key is removed only if, at apply time, it has
 * the same revision and is due. Frozen and importing slots are skipped until a shard serves them again, and
 * locked keys until their transaction ends.
 *
 *   body := list(key revision:f64) list(key idempotency_key) [list(idempotency_key)]    -- packs need feature level 6
 */

import { asBuffer } from '../../../../raft/byte-reader.ts';
import { LEVEL_6, slotOfKey } from '../../../../shardctrl/index.ts';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.ts';
import { readIdempotencyKey, readKey, readList, writeIdempotencyKey, writeList } from '../format/command-fields.ts';
import {
  decodeKeyExpiry,
  idempotencyRowKeyOf,
  keyAfter,
  keyExpiryKey,
  packExpiryKey,
  packKey,
  recordKey,
  subjectOfExpiry,
  timeOfExpiry,
} from '../format/key-layout.ts';
import type { DueHint } from '../state/due-hint.ts';
import { idempotencyPlace } from '../state/record-table.ts';
import type { StoreState } from '../state/store-state.ts';
import { defineCommand } from './definition.ts';
import { expirePack, expireRecord } from './idempotency.ts';
import type { IdempotencySweep } from './idempotency-scans.ts';
import { KeyHandle } from './key-handle.ts';
import { stampCounter, unstampedCounterOf } from './log-protection.ts';

const SCAN_ROWS = 1_000;
/** Deleting a pack is about as much work as deleting this many rows. */
export const RECORDS_PER_PACK = 32;

export interface ExpireCommand {
  readonly kind: 'expire';
  readonly keys: readonly { readonly key: Uint8Array; readonly revision: number }[];
  readonly idempotency: readonly { readonly key: Uint8Array; readonly idempotencyKey: string }[];
  /** The idempotency keys of packs. */
  readonly packs?: readonly string[];
}

/** The result's `keys` counts the keys and idempotency records that were removed. */
export const expire = defineCommand<ExpireCommand, { readonly kind: 'expired'; readonly keys: number }>({
  kind: 'expire',
  tag: 3,
  results: ['expired'],
  extension: { level: LEVEL_6, isUsedBy: ({ packs }) => packs !== undefined },
  write(writer, { keys, idempotency, packs }) {
    writeList(writer, keys, ({ key, revision }) => writer.bytes16(key).f64(revision));
    writeList(writer, idempotency, ({ key, idempotencyKey }) =>
      writeIdempotencyKey(writer.bytes16(key), idempotencyKey),
    );
    if (packs !== undefined) writeList(writer, packs, (pack) => writeIdempotencyKey(writer, pack));
  },
  read: (reader) => ({
    keys: readList(reader, () => ({ key: readKey(reader), revision: reader.count('revision') })),
    idempotency: readList(reader, () => ({ key: readKey(reader), idempotencyKey: readIdempotencyKey(reader) })),
    ...(reader.remaining >= 4 && { packs: readList(reader, () => readIdempotencyKey(reader)) }),
  }),
  reads: (_, { keys, idempotency, packs = [] }) => [
    ...keys.map(({ key }) => recordKey(key)),
    ...idempotency.map(({ key, idempotencyKey }) => idempotencyRowKeyOf(key, idempotencyKey)),
    ...packs.map(packKey),
  ],
  apply(state, { keys, idempotency, packs = [] }) {
    const { control } = state.slots;
    let removed = 0;
    for (const { key, revision } of keys) {
      const slot = slotOfKey(key);
      if (state.txns.isLocked(key) || !control.serves(slot)) continue;
      const handle = new KeyHandle(state, slot, key);
      const log = unstampedCounterOf(state, handle, key);
      if (!handle.removeIfExpired(revision)) continue;
      removed++;
      if (log !== null && !state.txns.blocksWrite(log)) stampCounter(handle.open(log));
    }
    for (const { key, idempotencyKey } of idempotency) {
      const slot = slotOfKey(key);
      if (control.serves(slot) && expireRecord(state, idempotencyPlace(slot, asBuffer(key), idempotencyKey))) removed++;
    }
    for (const pack of packs) removed += expirePack(state, pack);
    return { kind: 'expired', keys: removed };
  },
});

/**
 * An expired idempotency record counts as absent, so its deletion is not urgent. Collecting those of this many
 * milliseconds saves most of the log entries, each of which costs a sync on every replica.
 */
const RECORD_BATCH_MS = 5_000;

/** False if it is not worth calling `nextExpireCommand` yet. */
export function mayBeDue(state: StoreState, sweep: IdempotencySweep, nowMs: number): boolean {
  const recordsMs = nowMs - (nowMs % RECORD_BATCH_MS);
  return state.due[0]!.mayBeDue(nowMs) || state.packs.due.mayBeDue(recordsMs) || sweep.isDue(state, recordsMs);
}

/**
 * Collects up to `limit` keys and idempotency records of served slots that are due at `nowMs`. Returns null if there
 * are none. Keys that have not reached the engine yet are found by the next call.
 */
export async function nextExpireCommand(
  state: StoreState,
  sweep: IdempotencySweep,
  nowMs: number,
  limit: number,
): Promise<ExpireCommand | null> {
  const keys = (await dueRecords(state, 0, nowMs, limit)).map(({ key, revision }) => ({ key, revision }));
  const packs = await duePacks(state, nowMs, Math.ceil((limit - keys.length) / RECORDS_PER_PACK));
  const records = await sweep.next(state, nowMs, limit - keys.length - RECORDS_PER_PACK * packs.length);
  const idempotency = records.map(({ key, idempotencyKey }) => ({ key, idempotencyKey }));
  if (keys.length + idempotency.length + packs.length === 0) return null;
  return { kind: 'expire', keys, idempotency, ...(packs.length > 0 && { packs }) };
}

async function duePacks(state: StoreState, nowMs: number, limit: number): Promise<string[]> {
  const packs: string[] = [];
  const take = (row: Buffer): ScanAction =>
    packs.push(subjectOfExpiry(row).toString('latin1')) < limit ? 'taken' : 'last';
  if (limit > 0) await scanDue(state, state.packs.due, packExpiryKey, nowMs, take);
  return packs;
}

export interface DueRecord {
  readonly key: Buffer;
  readonly slot: number;
  readonly revision: number;
  readonly expiresMs: number;
}

/**
 * Returns up to `limit` due and unlocked records of served slots.
 * @param kind that of reserved keys, or 0 for others
 * @param after the last record of an earlier call, to continue behind it
 */
export async function dueRecords(
  state: StoreState,
  kind: number,
  nowMs: number,
  limit: number,
  after?: DueRecord,
): Promise<DueRecord[]> {
  const records: DueRecord[] = [];
  const take = (row: Buffer, value: Buffer): ScanAction => {
    const entry = decodeKeyExpiry(value);
    if (entry === null) throw new CorruptStateError('corrupt expiry index row');
    if (!state.slots.control.serves(entry.slot)) return 'skipped';
    const key = subjectOfExpiry(row);
    // A locked key cannot expire yet. It is still reported as taken, so that the next scan visits it again.
    if (!state.txns.isLocked(key)) records.push({ ...entry, key, expiresMs: timeOfExpiry(row) });
    return records.length < limit ? 'taken' : 'last';
  };
  if (after === undefined) {
    await scanDue(state, state.due[kind]!, (timeMs) => keyExpiryKey(timeMs, undefined, kind), nowMs, take);
  } else {
    // This leaves the hint as it is, because the records before `after` may still be due.
    const from = keyAfter(keyExpiryKey(after.expiresMs, after.key));
    await scan(state, from, keyExpiryKey(nowMs + 1, undefined, kind), (row, value) => take(row, value) !== 'last');
  }
  return records;
}

/** `skipped`: the row's slot is not served. `last`: the row was taken and the command is full. */
type ScanAction = 'taken' | 'skipped' | 'last';

/**
 * Passes the due rows of an expiry index to `take`, earliest first.
 * @param startOf returns the index's lowest row key for a time
 */
async function scanDue(
  state: StoreState,
  hint: DueHint,
  startOf: (timeMs: number) => Buffer,
  nowMs: number,
  take: (row: Buffer, value: Buffer) => ScanAction,
): Promise<void> {
  const fromMs = hint.begin(nowMs);
  if (fromMs === null) return;
  const recentMs = hint.takeRecent();
  let nextMs = fromMs;
  try {
    let takenMs = Number.POSITIVE_INFINITY;
    await scan(state, startOf(fromMs), startOf(nowMs + 1), (row, value) => {
      const action = take(row, value);
      if (action === 'skipped') hint.rowSkipped(timeOfExpiry(row));
      else takenMs = Math.min(takenMs, timeOfExpiry(row));
      return action !== 'last';
    });
    // The proposal may fail, so the next scan starts at the first row taken.
    const earliestMs = takenMs <= nowMs ? takenMs : await firstFrom(state, startOf(nowMs + 1));
    nextMs = Math.min(recentMs, earliestMs);
  } finally {
    hint.end(nextMs);
  }
}

/** Returns the expiry time of the first row of the same index and kind from `gte` on, or Infinity. */
async function firstFrom(state: StoreState, gte: Buffer): Promise<number> {
  const [first] = await state.engine.range({ gte, lt: Buffer.of(gte[0]!, gte[1]! + 1), limit: 1 });
  return first === undefined ? Number.POSITIVE_INFINITY : timeOfExpiry(first.key);
}

/** Calls `visit` for the rows in order, until it returns false. */
async function scan(
  state: StoreState,
  from: Buffer,
  to: Buffer,
  visit: (row: Buffer, value: Buffer) => boolean,
): Promise<void> {
  for (let gte = from; ;) {
    const rows = await state.engine.range({ gte, lt: to, limit: SCAN_ROWS });
    for (const { key, value } of rows) if (!visit(key, value)) return;
    if (rows.length < SCAN_ROWS) return;
    gte = keyAfter(rows[rows.length - 1]!.key);
  }
}
