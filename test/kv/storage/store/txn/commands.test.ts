/** The transaction commands on a home shard and a participant, with late and repeated messages. */
import * as fc from 'fast-check';
import { assert, beforeEach, expect, it } from 'vitest';
import { Table } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import {
  addsData,
  decodeCommand,
  encodeCommand,
  hasIdempotencyKey,
  hasTtl,
  type KvCommand,
  LOCKED,
  type TxnId,
} from '../../../../../src/kv/storage/store/index.ts';
import { tableRows } from '../../../../../src/kv/storage/store/state/slot-table.ts';
import { slotOfKey, slotsOf } from '../../../../../src/shardctrl/index.ts';
import { del, EVERYTHING, idempotencyOf, part, put } from '../support/commands.ts';
import { Machine } from '../support/machine.ts';
import { exportAll, exportSince, freeze, importPages, install, moveSlots } from '../support/moves.ts';

const ID = { home: 1, index: 99 };
const KEY = Buffer.from('k');
const slots = slotsOf([slotOfKey(KEY)]);
const INCREMENT = part([{ ...del('k'), kind: 'incr', by: 1n, ttlMs: 0 }]);
const decision = { succeeded: true, revision: 50, participants: [[2, 7]] } as const;

let shard: Machine;

beforeEach(async () => {
  shard = await Machine.create();
  await shard.run({ kind: 'init', slots: EVERYTHING });
});

async function begin(txn = INCREMENT): Promise<TxnId> {
  const result = await shard.run({ kind: 'txn_begin', home: 1, part: txn });
  assert(result.kind === 'begun');
  return result.id;
}

/** Returns the command that commits this prepare. */
async function prepare(txn = INCREMENT, revision = 50): Promise<KvCommand> {
  const vote = await shard.run({ kind: 'txn_prepare', id: ID, part: txn });
  assert(vote.kind === 'voted');
  return { kind: 'txn_finish', id: ID, commit: { prepareIndex: vote.index, succeeded: true, revision } };
}

const decide = (id: TxnId) => shard.run({ kind: 'txn_decide', id, decision, result: null });

function value(of = shard): string | null {
  const found = of.machine.lookup(KEY);
  return found.kind === 'found' ? String(found.record.value) : null;
}

it('gives a repeated begin a new id, so that the votes of an aborted attempt cannot commit', async () => {
  const first = await begin();
  await shard.run({ kind: 'txn_resolve', id: first });
  expect(await begin()).not.toEqual(first);
  expect(await decide(first)).toMatchObject({ decision: null });
  expect([value(), shard.machine.txns.isLocked(KEY)]).toEqual([null, true]);
});

it('does not commit an attempt whose home locked its keys after the abort', async () => {
  const id = await begin(part([]));
  await shard.run({ kind: 'txn_resolve', id });
  await shard.run({ kind: 'txn_prepare', id, part: INCREMENT });
  expect(await decide(id)).toMatchObject({ decision: null });
  expect([value(), shard.machine.txns.bytes]).toEqual([null, 0]);
});

it('discards a prepare that is repeated after its finish', async () => {
  const commit = await prepare();
  expect(await prepare()).toEqual(commit);
  await shard.run(commit);
  await prepare();
  await shard.run(commit);
  expect([value(), shard.machine.txns.bytes]).toEqual(['1', 0]);
});

it('keeps a decision until it is forgotten, and holds up the move of its anchor', async () => {
  const id = await begin();
  await decide(id);
  shard.nowMs += 3_600_000;
  await moveSlots(shard, await Machine.create(), 1, slots);
  await shard.reopen();
  expect(await shard.run({ kind: 'txn_resolve', id })).toMatchObject({ decision });
  expect(shard.machine.purged(slots)).toBe(false);
  await shard.run({ kind: 'txn_forget', ids: [id] });
  expect(shard.machine.purged(slots)).toBe(true);
});

it('locks the keys of comparisons and of both branches', async () => {
  await prepare({ ...INCREMENT, compare: [{ key: Buffer.from('c'), exists: false }], failure: [del('f')] });
  for (const key of ['k', 'c', 'f']) {
    const reading = part([{ kind: 'get', key: Buffer.from(key) }]);
    expect(await shard.run(put(key, 'v'))).toEqual(LOCKED);
    expect(await shard.run({ kind: 'txn', shard: 1, part: reading })).toEqual(LOCKED);
    expect(await shard.run({ kind: 'txn_begin', home: 1, part: reading })).toEqual(LOCKED);
  }
  expect(shard.machine.txns.allRecords()).toEqual([]);
});

it('never lowers the revision counter', async () => {
  const commit = await prepare(INCREMENT, 1);
  for (const key of ['a', 'b']) await shard.run(put(key, 'v'));
  await shard.run(commit);
  expect(shard.machine.lookup(KEY)).toMatchObject({ record: { revision: 1 } });
  expect(await shard.run(put('k', '1'))).toMatchObject({ revision: 3 });
  await shard.run(await prepare());
  expect(await shard.run(put('k', '1'))).toMatchObject({ revision: 51 });
});

it('does not expire a locked key', async () => {
  await shard.run(put('k', 'v', { ttlMs: 10 }));
  const commit = await prepare(part([{ ...del('k'), kind: 'touch', ttlMs: 1_000 }]));
  shard.nowMs += 100;
  expect(await shard.machine.nextExpireCommand(shard.nowMs, 10)).toBeNull();
  await shard.run({ kind: 'expire', keys: [{ key: KEY, revision: 1 }], idempotency: [] });
  const { items } = await shard.machine.listPage({ start: KEY, end: null, limit: 9, maxBytes: 99, keysOnly: true });
  expect([value(), items.length]).toEqual(['v', 1]);
  await shard.run(commit);
  expect(shard.machine.lookup(KEY)).toMatchObject({ record: { version: 2, expiresMs: shard.nowMs + 900 } });
});

it('expires a key after an abort, and before locking it', async () => {
  await shard.run(put('k', '5', { ttlMs: 10 }));
  await prepare();
  shard.nowMs += 100;
  for (let scan = 0; scan < 2; scan++) await shard.machine.nextExpireCommand(shard.nowMs, 10);
  await shard.run({ kind: 'txn_finish', id: ID, commit: null });
  expect(await shard.machine.nextExpireCommand(shard.nowMs, 10)).toMatchObject({ keys: [{ key: KEY }] });
  await prepare();
  expect(value()).toBeNull();
});

it('uses up the round of a busy freeze, and exports what a finish writes', async () => {
  const destination = await Machine.create();
  const commit = await prepare();
  await shard.run({ kind: 'begin_export', move: 1, slots });
  await importPages(destination, 1, slots, await exportAll(shard, slots));
  const firstRound = { kind: 'freeze', move: 1, round: 1, slots } as const;
  expect(await shard.run(firstRound)).toEqual({ kind: 'busy' });
  await shard.run(commit);
  expect(await shard.run(firstRound)).toEqual({ kind: 'round_over' });
  const receipt = await freeze(shard, 1, slots, 2);
  expect(await shard.run({ kind: 'txn_prepare', id: ID, part: INCREMENT })).toMatchObject({ cause: 'slot_moving' });
  await importPages(destination, 1, slots, await exportSince(shard, slots, 0));
  await install(destination, 1, slots, receipt, 2);
  expect(value(destination)).toBe('1');
});

it('fails a comparison with a key that expired early because an install advanced the clock', async () => {
  const destination = await Machine.create();
  await moveSlots(shard, destination, 1, slots);
  await destination.run(put('k', 'holder', { ttlMs: 1_000 }));
  const compare = [{ key: KEY, value: Buffer.from('holder') }];
  const guarded = () => destination.run({ kind: 'txn', shard: 2, part: { ...part([del('{k}data')]), compare } });
  expect(await guarded()).toMatchObject({ succeeded: true });
  shard.nowMs += 5_000;
  await shard.run(put('a', 'v'));
  await moveSlots(shard, destination, 2, slotsOf([slotOfKey(Buffer.from('a'))]));
  expect(await guarded()).toMatchObject({ succeeded: false });
});

it('replays a transaction whose other key has moved away', async () => {
  const txn = {
    kind: 'txn',
    shard: 1,
    part: { ...part([put('a', 'v'), put('k', 'v')]), idempotency: idempotencyOf('t', 1) },
  } as const;
  const first = await shard.run(txn);
  await moveSlots(shard, await Machine.create(), 1, slots);
  expect(await shard.run(txn)).toEqual(first);
});

it('hashes and checksums locks and records, and restores them from a snapshot', async () => {
  const hashes = new Set([shard.machine.stateHash()]);
  const commit = await prepare();
  hashes.add(shard.machine.stateHash());
  await begin(part([]));
  expect(hashes.add(shard.machine.stateHash()).size).toBe(3);
  for (const table of [Table.TxnPrepared, Table.TxnRecord]) {
    const { key, value: row } = (await tableRows(shard.engine, table))[0]!;
    expect(shard.machine.checkRow(key, row)).toBeNull();
    expect(shard.machine.checkRow(key, Buffer.from(row).fill(9, 6, 7))).toContain('checksum');
  }
  const restored = await Machine.restoredFrom(shard);
  expect(restored.machine.stateHash()).toBe(shard.machine.stateHash());
  expect(await restored.run(put('k', 'v'))).toEqual(LOCKED);
  await restored.run(commit);
  expect(value(restored)).toBe('1');
});

const FULL = {
  ...part([{ kind: 'get', key: KEY }]),
  compare: [{ key: KEY, value: KEY }],
  failure: [put('k', 'v', { ttlMs: 1 })],
  idempotency: idempotencyOf('t', 1),
};
const COMMANDS: readonly (readonly [KvCommand, hasTraits: boolean])[] = [
  [{ kind: 'txn', shard: 1, part: FULL }, true],
  [{ kind: 'txn_begin', home: 1, part: FULL }, true],
  [{ kind: 'txn_prepare', id: ID, part: FULL }, true],
  [{ kind: 'txn_prepare', id: ID, part: part([del('k')]) }, false],
  [
    {
      kind: 'txn_decide',
      id: ID,
      decision,
      result: { kind: 'committed', succeeded: true, results: [], positions: [] },
    },
    false,
  ],
  [{ kind: 'txn_resolve', id: ID }, false],
  [{ kind: 'txn_finish', id: ID, commit: { prepareIndex: 1, succeeded: true, revision: 2 } }, false],
  [{ kind: 'txn_forget', ids: [ID] }, false],
];

it('asks for disk space and a synchronized clock only before taking locks', () => {
  for (const [command, expected] of COMMANDS) {
    const bytes = encodeCommand(command, 0);
    expect([addsData(bytes), hasTtl(bytes), hasIdempotencyKey(bytes)], command.kind).toEqual(Array(3).fill(expected));
  }
});

it('keeps the log encoding stable', () => {
  for (const [command] of COMMANDS)
    expect(decodeCommand(encodeCommand(command, 0))).toEqual({ timestampMs: 0, command });
  expect(COMMANDS.map(([command]) => encodeCommand(command, 0).toString('hex'))).toEqual([
    '011900000000000000000700000000000000000174010101010101010101010101010101010100000001006b02010000006b010000000001006b0100000001200000000000000000000000000000000100000000000000f03f00000000000000006b7601000000',
    '011a00000000000000000700000000000000000174010101010101010101010101010101010100000001006b02010000006b010000000001006b0100000001200000000000000000000000000000000100000000000000f03f00000000000000006b7601000000',
    '011b00000000000000000700000000000000000174010101010101010101010101010101010100000001006b02010000006b010000000001006b0100000001200000000000000000000000000000000100000000000000f03f00000000000000006b76010000000000000000c05840',
    '011b00000000000000000000000000000000000000000001000000021f0000000000000000000000000000000100000000000000000000000000000000006b00000000010000000000000000c05840',
    '011c0000000000000000010000000000000000c058400100000000000049400100000000000000000000400000000000001c40000000007b226b696e64223a22636f6d6d6974746564222c22737563636565646564223a747275652c22726573756c7473223a5b5d2c22706f736974696f6e73223a5b5d7d',
    '011d0000000000000000010000000000000000c05840',
    '011e0000000000000000010000000000000000c05840000000000000f03f01000000000000004000000000',
    '011f000000000000000001000000010000000000000000c05840',
  ]);
});

it('applies whatever it can decode', async () => {
  const property = fc.property(fc.constantFrom(...COMMANDS), fc.nat(), fc.nat(255), ([command], at, byte) => {
    const bytes = encodeCommand(command, 0);
    bytes[2 + (at % (bytes.length - 2))] = byte;
    if ('command' in decodeCommand(bytes)) expect(() => shard.applyBytes(bytes)).not.toThrow();
  });
  await fc.assert(property, { seed: 1, numRuns: 500 });
});
