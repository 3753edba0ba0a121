/** Flips bits in stored rows and checks that the state machine detects it. */
import { crc32c } from 'node:zlib';
import { describe, expect, it } from 'vitest';
import { CorruptStateError } from '../../../../src/kv/api/format/corrupt-state-error.ts';
import { KvStateMachine } from '../../../../src/kv/storage/store/index.ts';
import type { ViewableRows } from '../../../../src/raft/index.ts';
import { del, EVERYTHING, idempotencyOf, put } from './support/commands.ts';
import { Machine } from './support/machine.ts';

const NOT_ROWS: ViewableRows = {
  get: () => undefined,
  peek: () => undefined,
  put: () => {},
  delete: () => {},
  view: () => {},
  writeNow: async () => {},
  snapshotRange: () => ({ range: async () => [], close: async () => {} }),
};

async function filled(): Promise<Machine> {
  const shard = await Machine.create();
  await shard.run({ kind: 'init', slots: EVERYTHING });
  await shard.run(put('a', 'the value', { contentType: 'x/y', idempotency: idempotencyOf('t', 1) }));
  await shard.run({ kind: 'begin_export', move: 1, slots: [[0, 16_383]] });
  await shard.run(put('a', 'the other', { contentType: 'x/y', ttlMs: 5_000 }));
  await shard.run({ kind: 'freeze', move: 1, round: 1, slots: EVERYTHING });
  await shard.run({ kind: 'thaw', move: 1, round: 1, slots: EVERYTHING });
  return shard;
}

/** Flips every `every`-th bit of a table's first row, one at a time. */
async function* flips(shard: Machine, table: number, every = 1): AsyncGenerator<string> {
  const [row] = await shard.engine.range({ gte: Buffer.from([table]), lt: Buffer.from([table + 1]), limit: 1 });
  if (row === undefined) throw new Error(`no row in table ${table}`);
  for (let bit = 0; bit < row.value.length * 8; bit += every) {
    const value = Buffer.from(row.value);
    value[bit >>> 3]! ^= 1 << (bit & 7);
    await shard.engine.write([{ key: row.key, value }]);
    yield `bit ${bit} of table ${table}`;
  }
  await shard.engine.write([row]);
}

describe('a corrupt row', () => {
  it('fails a read', async () => {
    const shard = await filled();
    const key = Buffer.from('a');
    for await (const flip of flips(shard, 0x10))
      expect(() => shard.machine.lookup(key), flip).toThrow(CorruptStateError);
    expect(shard.machine.lookup(key)).toMatchObject({ kind: 'found', record: { contentType: 'x/y', revision: 2 } });
  });

  it('fails a list and an export, and a write if the header is affected', {
    tags: 'slow',
  }, async () => {
    const shard = await filled();
    const request = { start: Buffer.alloc(0), end: null, limit: 9, maxBytes: 999, keysOnly: false };
    for await (const flip of flips(shard, 0x10)) {
      await expect(shard.machine.listPage(request), flip).rejects.toThrow(CorruptStateError);
      await expect(shard.machine.exportRecords(EVERYTHING, null).next({ rows: 9, bytes: 999 }), flip).rejects.toThrow(
        CorruptStateError,
      );
      const bit = Number(/\d+/.exec(flip)![0]);
      // An overwrite verifies only the old header.
      if (bit < 45 * 8) expect(() => shard.apply(put('a', 'x')), flip).toThrow(CorruptStateError);
    }
  });

  it('is detected if stored under the wrong key', async () => {
    const shard = await filled();
    await shard.run(put('b', 'the value of b'));
    const rows = await shard.engine.range({ gte: Buffer.from([0x10]), lt: Buffer.from([0x11]) });
    await shard.engine.write([{ key: rows[0]!.key, value: rows[1]!.value }]);
    expect(() => shard.machine.lookup(Buffer.from('a'))).toThrow(CorruptStateError);
    expect(() => shard.apply(del('a'))).toThrow(CorruptStateError);
  });

  it('fails an idempotent retry', async () => {
    const shard = await filled();
    for await (const flip of flips(shard, 0x12)) {
      expect(() => shard.apply(put('a', 'the value', { idempotency: idempotencyOf('t', 1) })), flip).toThrow(
        CorruptStateError,
      );
    }
  });

  it('prevents opening if it holds metadata', { tags: 'slow' }, async () => {
    const shard = await filled();
    for (const table of [0x01, 0x02, 0x04, 0x05, 0x15]) {
      for await (const flip of flips(shard, table, 11)) {
        await expect(new KvStateMachine().open(shard.engine, NOT_ROWS), flip).rejects.toThrow(/checksum|format/);
      }
    }
    await new KvStateMachine().open(shard.engine, NOT_ROWS);
  });
});

describe('checkRow', () => {
  it('accepts intact rows', async () => {
    const shard = await filled();
    for (const { key, value } of await shard.engine.range({ gte: Buffer.from([0x01]), lt: Buffer.from([0xff]) })) {
      expect([key, shard.machine.checkRow(key, value)]).toEqual([key, null]);
    }
  });

  it.each([0x01, 0x02, 0x04, 0x05, 0x10, 0x12, 0x15])('detects any flipped bit in table %i', async (table) => {
    const shard = await filled();
    for await (const flip of flips(shard, table)) {
      const [row] = await shard.engine.range({ gte: Buffer.from([table]), lt: Buffer.from([table + 1]), limit: 1 });
      expect(shard.machine.checkRow(row!.key, row!.value), flip).toBeTypeOf('string');
    }
  });
});

describe('open', () => {
  it('rejects an unknown layout or a missing meta row', async () => {
    const shard = await filled();
    const row = Buffer.from(shard.engine.get(Buffer.from([0x01]))!);
    row[5] = 3;
    row.writeUInt32LE(crc32c(row.subarray(5)), 1);
    await shard.engine.write([{ key: Buffer.from([0x01]), value: row }]);
    await expect(new KvStateMachine().open(shard.engine, NOT_ROWS)).rejects.toThrow(
      'this build does not support data layout 3',
    );
    await shard.engine.write([{ key: Buffer.from([0x01]), value: null }]);
    await expect(new KvStateMachine().open(shard.engine, NOT_ROWS)).rejects.toThrow('no meta row');
  });
});

it('reports a truncated meta row with the error code that the runtime expects', async () => {
  const shard = await Machine.create();
  await shard.engine.write([{ key: Buffer.of(0x01), value: Buffer.of(1, 0) }]);
  await expect(shard.reopen()).rejects.toMatchObject({ name: 'CorruptStateError', code: 'STATE_CORRUPT' });
});

it('screens out an undecodable proposal and changes nothing', async () => {
  const shard = await Machine.create();
  const hash = shard.machine.stateHash();
  expect(shard.applyBytes(Buffer.alloc(0))).toMatchObject({ kind: 'malformed' });
  expect(shard.machine.stateHash()).toBe(hash);
});
