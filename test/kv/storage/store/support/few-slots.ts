/** A shard that is cheap to create because it owns only the slots of `{a}` and `{b}`. */
import type { KvCommand } from '../../../../../src/kv/storage/store/index.ts';
import { tableRows } from '../../../../../src/kv/storage/store/state/slot-table.ts';
import { type SlotRanges, slotOfKey, slotsOf } from '../../../../../src/shardctrl/index.ts';
import { Machine } from './machine.ts';

const slotsOfKeys = (...keys: readonly string[]): SlotRanges => slotsOf(keys.map((key) => slotOfKey(Buffer.from(key))));

export const A: SlotRanges = slotsOfKeys('{a}');
export const B: SlotRanges = slotsOfKeys('{b}');
/** `B` is the lower one. */
export const BOTH: SlotRanges = slotsOfKeys('{a}', '{b}');

export const times = <T>(length: number, make: (i: number) => T): T[] => Array.from({ length }, (_, i) => make(i));

export async function shardAfter(...commands: readonly KvCommand[]): Promise<Machine> {
  const shard = await Machine.create();
  shard.apply({ kind: 'init', slots: BOTH });
  for (const command of commands) shard.apply(command);
  await shard.endRound();
  return shard;
}

/** Flips a bit in a table's first row. A negative `at` counts from the end. */
export async function corruptRow(shard: Machine, table: number, at = -1): Promise<void> {
  const [row] = await tableRows(shard.engine, table);
  const value = Buffer.from(row!.value);
  value[at < 0 ? value.length + at : at]! ^= 1;
  await shard.engine.write([{ key: row!.key, value }]);
}
