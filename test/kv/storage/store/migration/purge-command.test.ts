/** Tests applying `purge` commands. */
import { describe, expect, it } from 'vitest';
import { CorruptStateError } from '../../../../../src/kv/api/format/corrupt-state-error.js';
import { recordKey, slotIndexKey } from '../../../../../src/kv/storage/store/format/key-layout.js';
import type { SlotRanges } from '../../../../../src/shardctrl/index.js';
import { slotOfKey } from '../../../../../src/shardctrl/index.js';
import { EVERYTHING, put, token } from '../support/commands.js';
import { Machine } from '../support/machine.js';
import { exportAll, freeze, importPages, install, keysIn, moveSlots, purge } from '../support/moves.js';

const SLOTS: SlotRanges = [
  [100, 1_100],
  [9_000, 9_000],
];
const KEYS = [...keysIn([SLOTS[0]!], 6, 'many-'), ...keysIn([SLOTS[1]!], 3, 'one-')];
const MOVE = 7;

/** Returns a shard that has released its slots but not purged them. */
async function released(): Promise<{ from: Machine; to: Machine }> {
  const [from, to] = [await Machine.create(), await Machine.create()];
  await from.run({ kind: 'init', slots: EVERYTHING });
  for (const [i, key] of KEYS.entries())
    await from.run(put(key, `value ${i}`, { ttlMs: i % 2 === 0 ? 60_000 : 0, idempotency: token(`t${i}`, i) }));
  await from.run({ kind: 'begin_export', move: MOVE, slots: SLOTS });
  const receipt = await freeze(from, MOVE, SLOTS);
  await importPages(to, MOVE, SLOTS, await exportAll(from, SLOTS));
  await install(to, MOVE, SLOTS, receipt);
  await from.run({ kind: 'delete', move: MOVE, slots: SLOTS });
  return { from, to };
}

/** Returns the record and index rows. */
const recordRows = async (shard: Machine): Promise<readonly string[]> =>
  (await shard.dump()).filter((row) => /^1[0-4]/.test(row));

describe('a purge', () => {
  it('deletes all rows in batches and keeps the totals correct', async () => {
    const { from } = await released();
    const pass = from.machine.scanForPurge(MOVE, SLOTS);
    for (let [keys, records] = [KEYS.length, KEYS.length]; ; ) {
      const { keys: left, idempotencyRecords } = from.machine.slotTotals(SLOTS);
      expect([left, idempotencyRecords]).toEqual([keys, records]);
      const found = await pass.next(2);
      if (found === null) break;
      for (const part of found.parts) {
        keys -= part.keys.length;
        records -= part.idempotency.length;
      }
      await from.run(found);
    }
    await from.reopen();
    expect(await recordRows(from)).toEqual([]);
    expect(from.machine.purged(SLOTS)).toBe(true);
    expect(from.machine.slotTotals(EVERYTHING)).toEqual(NOTHING);
  });

  it('is a no-op if duplicated or superseded', async () => {
    const { from } = await released();
    const [first, other] = [from.machine.scanForPurge(MOVE, SLOTS), from.machine.scanForPurge(MOVE, SLOTS)];
    const [some, more] = [(await first.next(4))!, (await other.next(5))!];
    await from.run(some);
    const [hash, rows] = [from.machine.stateHash(), await from.dump()];
    await from.run(some);
    await from.run({ ...more, parts: more.parts.filter(({ slot }) => some.parts.some((part) => part.slot === slot)) });
    expect([from.machine.stateHash(), await from.dump()]).toEqual([hash, rows]);
    await purge(from, MOVE, SLOTS);
    expect(await recordRows(from)).toEqual([]);
  });

  it('skips slots that were purged by another leader and refilled', async () => {
    const { from, to } = await released();
    const pass = from.machine.scanForPurge(MOVE, SLOTS);
    await from.run((await pass.next(2))!);
    await purge(from, MOVE, SLOTS);
    await moveSlots(to, from, MOVE + 1, SLOTS);
    const totals = from.machine.slotTotals(SLOTS);
    expect(await pass.next(100)).toBeNull();
    expect(from.machine.slotTotals(SLOTS)).toEqual(totals);
  });

  it('detects corrupt records and mismatched totals', async () => {
    const key = Buffer.from(KEYS[0]!);
    const index = slotIndexKey(slotOfKey(key), key);
    const harms: readonly (readonly [string, (row: Buffer) => { key: Buffer; value: Buffer | null }])[] = [
      [
        'head',
        (row) => ({
          key: recordKey(key),
          value: Buffer.concat([row.subarray(0, 20), Buffer.of(row[20]! ^ 1), row.subarray(21)]),
        }),
      ],
      ['has no record', () => ({ key: recordKey(key), value: null })],
      ['fewer records', () => ({ key: index, value: null })],
    ];
    for (const [what, harm] of harms) {
      const { from } = await released();
      const row = (await from.engine.getMany([recordKey(key)]))[0]!;
      await from.engine.write([harm(row)]);
      await expect(purge(from, MOVE, SLOTS), what).rejects.toThrow(CorruptStateError);
    }
    const { from } = await released();
    const stray = keysIn([[9_000, 9_000]], 4, 'one-').at(-1)!;
    const scribe = await Machine.create();
    await scribe.run({ kind: 'init', slots: EVERYTHING });
    await scribe.run(put(stray, 'nobody counts it'));
    const uncounted = (await scribe.engine.getMany([recordKey(Buffer.from(stray))]))[0]!;
    await from.engine.write([
      { key: recordKey(Buffer.from(stray)), value: uncounted },
      { key: slotIndexKey(9_000, Buffer.from(stray)), value: Buffer.alloc(0) },
    ]);
    // Detected before anything is deleted, for any batch size.
    for (const limit of [100, 2]) {
      await expect(purge(from, MOVE, [[9_000, 9_000]], limit)).rejects.toThrow('slot 9000 has 4 keys');
      expect(from.machine.slotTotals([[9_000, 9_000]]).keys).toBe(3);
    }
  });
});

const NOTHING = { keys: 0, bytes: 0, digest: '0'.repeat(32), idempotencyRecords: 0 };
