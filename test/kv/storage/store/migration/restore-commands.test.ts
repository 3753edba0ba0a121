/** The guards of the restore commands against concurrent writes and late duplicates. */
import { expect, it } from 'vitest';
import type { KvCommand } from '../../../../../src/kv/storage/store/index.ts';
import { keyRecord } from '../../../tools/backup/sample-backup.ts';
import { del, EVERYTHING, idempotencyOf, part, put } from '../support/commands.ts';
import { Machine } from '../support/machine.ts';

const STEP = { move: 5, slots: EVERYTHING };
const INIT: KvCommand = { kind: 'init', slots: EVERYTHING };
const CLOSE: KvCommand = { kind: 'restore_close', ...STEP };
const PAGE: KvCommand = { kind: 'page', ...STEP, records: [keyRecord('a')] };
const OPEN: KvCommand = { kind: 'restore_open', ...STEP, revision: 9, clockMs: 0 };
const CANCEL: KvCommand = { kind: 'restore_cancel', ...STEP, discard: false };
const DISCARD: KvCommand = { ...CANCEL, discard: true };
const PUT = put('a', '1');
const PREPARE: KvCommand = { kind: 'txn_prepare', id: { home: 2, index: 1 }, part: part([PUT]) };
const deleteOnce = (request: number) => del('a', { idempotency: idempotencyOf('t', request) });

it.each<[string, KvCommand[], string]>([
  ['waits until a new shard owns its slots', [CLOSE, CANCEL, INIT, CLOSE], 'busy busy ok frozen'],
  ['does not close after a write', [INIT, PUT, CLOSE, DISCARD, del('a')], 'ok stored mismatch ok deleted'],
  ['rejects a write after closing', [INIT, CLOSE, PUT, PAGE, CLOSE], 'ok frozen not_serving ok frozen'],
  ['waits for a prepared transaction', [INIT, PREPARE, CLOSE], 'ok voted busy'],
  ['fences a close that arrives after the cancel', [INIT, CANCEL, CLOSE, PAGE, PUT], 'ok ok stale aborted stored'],
  [
    'ignores duplicates after opening',
    [INIT, CLOSE, PAGE, OPEN, del('a'), CLOSE, PAGE, DISCARD, del('a')],
    'ok frozen ok ok deleted stale ok stale missing',
  ],
  [
    'discards the loaded records in two steps',
    [INIT, CLOSE, PAGE, DISCARD, OPEN, PUT, DISCARD, del('a')],
    'ok frozen ok busy stale not_serving ok missing',
  ],
  [
    'keeps idempotency records if nothing was loaded',
    [INIT, deleteOnce(1), CLOSE, CANCEL, deleteOnce(2)],
    'ok missing frozen ok conflict',
  ],
  [
    'ignores the steps of an earlier restore',
    [INIT, { ...CLOSE, move: 6 }, PAGE, OPEN, CANCEL],
    'ok frozen stale stale stale',
  ],
])('%s', async (_, commands, results) => {
  const shard = await Machine.create();
  const kinds: string[] = [];
  for (const command of commands) kinds.push((await shard.run(command)).kind);
  expect(kinds.join(' ')).toBe(results);
});
