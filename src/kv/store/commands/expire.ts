/**
 * Expiry is a replicated decision: the leader finds what is due, proposes it, and each key goes only if by then it is still
 * the same and still due. Frozen and importing slots are left alone: their keys go where they are served.
 */
import { slotOfKey } from '../../../shardctrl/index.js';
import type { ExpireCommand } from '../format/commands.js';
import { CorruptStateError } from '../format/corrupt-state-error.js';
import {
  decodeKeyExpiry,
  idempotencyExpiryKey,
  keyAfter,
  keyExpiryKey,
  parseIdempotencyId,
  recordKey,
  subjectOfExpiry,
  tableStart,
  timeOfExpiry,
} from '../format/key-layout.js';
import { revisionOf } from '../format/record-codec.js';
import type { DueHint } from '../state/due-hint.js';
import { isDue, readRecord } from '../state/record-table.js';
import type { StoreState } from '../state/store-state.js';
import { expireIdempotency } from './idempotency.js';
import { removeKey } from './writes.js';

const SCAN_ROWS = 1_000;

/** Returns how many keys and idempotency records went. */
export function applyExpire(state: StoreState, command: ExpireCommand): number {
  let gone = 0;
  for (const { key, revision } of command.keys) {
    const slot = slotOfKey(key);
    if (!state.slots.control.serves(slot)) continue;
    const rowKey = recordKey(key);
    const row = readRecord(state, key, rowKey);
    if (row === undefined || revisionOf(row) !== revision || !isDue(state, row)) continue;
    removeKey(state, slot, key, rowKey, row);
    gone++;
  }
  for (const { key, idempotencyKey } of command.idempotency) {
    const slot = slotOfKey(key);
    if (state.slots.control.serves(slot) && expireIdempotency(state, slot, key, idempotencyKey)) gone++;
  }
  return gone;
}

/** False: `dueKeys` would find nothing. */
export const mayBeDue = ({ due }: StoreState, nowMs: number): boolean =>
  due.keys.mayBeDue(nowMs) || due.idempotency.mayBeDue(nowMs);

/**
 * What is due at `nowMs` in slots that are served, at most `limit` keys and records together; null if there is nothing,
 * or while an earlier call is still at work on it. Reads nothing while nothing can be due. The rows of all applied entries
 * should be in the engine; what is not there yet is found by the next call.
 */
export async function nextExpireCommand(
  state: StoreState,
  nowMs: number,
  limit: number,
): Promise<ExpireCommand | null> {
  const keys: { key: Buffer; revision: number }[] = [];
  const idempotency: { key: Buffer; idempotencyKey: string }[] = [];
  const hasCapacity = (): boolean => keys.length + idempotency.length < limit;
  await scanDue(state, state.due.keys, keyExpiryKey, nowMs, (row, value) => {
    const entry = decodeKeyExpiry(value);
    if (entry === null) throw new CorruptStateError('an expiry row is not what was written');
    if (!state.slots.control.serves(entry.slot)) return 'passed';
    keys.push({ key: subjectOfExpiry(row), revision: entry.revision });
    return hasCapacity() ? 'taken' : 'last';
  });
  if (hasCapacity()) {
    await scanDue(state, state.due.idempotency, idempotencyExpiryKey, nowMs, (row) => {
      const { slot, key, token } = parseIdempotencyId(subjectOfExpiry(row));
      if (!state.slots.control.serves(slot)) return 'passed';
      idempotency.push({ key, idempotencyKey: token });
      return hasCapacity() ? 'taken' : 'last';
    });
  }
  return keys.length + idempotency.length === 0 ? null : { kind: 'expire', keys, idempotency };
}

/** `passed`: its slot is not served. `last`: taken, and there is no room for more. */
type ScanAction = 'taken' | 'passed' | 'last';

/** Shows `take` what is due of one table, the earliest first. `startOf`: where the rows of a time begin. */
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
      if (action === 'passed') hint.rowSkipped(timeOfExpiry(row));
      else takenMs = Math.min(takenMs, timeOfExpiry(row));
      return action !== 'last';
    });
    // What was taken is there until it is removed, which may come to nothing.
    const earliestMs = takenMs <= nowMs ? takenMs : await firstFrom(state, startOf(nowMs + 1));
    nextMs = Math.min(recentMs, earliestMs);
  } finally {
    hint.end(nextMs);
  }
}

/** When the next row of the table is due; Infinity: there is none. */
async function firstFrom(state: StoreState, gte: Buffer): Promise<number> {
  const [first] = await state.engine.range({ gte, lt: tableStart(gte[0]! + 1), limit: 1 });
  return first === undefined ? Number.POSITIVE_INFINITY : timeOfExpiry(first.key);
}

/** Calls `visit` for the rows in order, until it returns false. */
async function scan(
  state: StoreState,
  from: Buffer,
  to: Buffer,
  visit: (row: Buffer, value: Buffer) => boolean,
): Promise<void> {
  for (let gte = from; ; ) {
    const rows = await state.engine.range({ gte, lt: to, limit: SCAN_ROWS });
    for (const { key, value } of rows) if (!visit(key, value)) return;
    if (rows.length < SCAN_ROWS) return;
    gte = keyAfter(rows[rows.length - 1]!.key);
  }
}
