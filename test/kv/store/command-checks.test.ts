/** What the node tells from the bytes of a command before it proposes it, and purges and notes that no replica may apply. */
import { expect, it } from 'vitest';
import { Table } from '../../../src/kv/store/format/key-layout.js';
import {
  addsData,
  decodeCommand,
  encodeCommand,
  hasIdempotencyKey,
  hasTtl,
  type KvCommand,
  type SlotPurge,
} from '../../../src/kv/store/index.js';
import { SLOT_COUNT } from '../../../src/shardctrl/index.js';
import { del, EVERYTHING, put, token } from './support/commands.js';

const idempotency = token('t', 1);

it.each<[string, KvCommand, boolean[]]>([
  ['a put', put('k', 'v'), [true, false, false]],
  ['a put with both', put('k', 'v', { idempotency, ttlMs: 1 }), [true, true, true]],
  ['a delete', del('k'), [false, false, false]],
  ['a delete with a token', del('k', { idempotency }), [false, true, false]],
  ['a page', { kind: 'page', move: 7, slots: EVERYTHING, records: [] }, [true, false, false]],
  ['a mark, whose bytes look like both', { kind: 'mark', token: 'x'.repeat(127) }, [false, false, false]],
])('whether it needs room, has a token and has a time to live is told of %s', (_, command, expected) => {
  const bytes = encodeCommand(command, 1);
  expect([addsData(bytes), hasIdempotencyKey(bytes), hasTtl(bytes)]).toEqual(expected);
});

const digest = new Uint32Array(4);
const part = (slot: number, keys: SlotPurge['keys'] = []): SlotPurge => ({
  slot,
  digest,
  remaining: { keys: 0, bytes: 0, idempotency: 0, digest },
  keys,
  idempotency: [],
});
const purge = (...parts: SlotPurge[]): KvCommand => ({ kind: 'purge', move: 7, parts });

it('a purge may name the first slot and the last', () => {
  const command = purge(part(0), part(SLOT_COUNT - 1));
  expect(decodeCommand(encodeCommand(command, 1))).toMatchObject({ command });
});

it.each<[string, KvCommand, string]>([
  ['a purge of no slot', purge(), 'invalid slot set'],
  ['a purge of one slot twice', purge(part(5), part(5)), 'invalid slot set'],
  ['a purge beyond the last slot', purge(part(SLOT_COUNT)), 'invalid slot set'],
  ['a purge of a key of another slot', purge(part(5, [{ key: Buffer.from('k'), expiresMs: 0 }])), 'outside slot 5'],
  [
    'a note beyond the last slot',
    { kind: 'forget', rows: [Buffer.of(Table.DirtyKey, SLOT_COUNT >> 8, 0, 0)] },
    'not a dirty key',
  ],
])('%s is malformed', (_, command, why) => {
  expect(decodeCommand(encodeCommand(command, 1))).toEqual({ kind: 'malformed', detail: expect.stringContaining(why) });
});
