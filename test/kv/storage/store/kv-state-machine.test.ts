/** Tests the queries of the shard state machine. */
import { describe, expect, it } from 'vitest';
import { KvStateMachine } from '../../../../src/kv/storage/store/index.ts';
import { type SlotRanges, SlotState, slotOfKey } from '../../../../src/shardctrl/index.ts';
import { del, idempotencyOf, put } from './support/commands.ts';
import { A, B, shardAfter } from './support/few-slots.ts';
import { Machine } from './support/machine.ts';
import { keysIn } from './support/moves.ts';

const OWNED: SlotRanges = [
  [0, 4_999],
  [9_000, 16_383],
];
const MOVING: SlotRanges = [
  [0, 99],
  [9_000, 9_099],
];
const [FIRST = '', SECOND = ''] = keysIn(MOVING, 2, 'moving-');
const [STAYS = ''] = keysIn([[2_000, 3_000]], 1, 'stays-');
const slotOf = (key: string): number => slotOfKey(Buffer.from(key));

async function shard(): Promise<Machine> {
  const made = await Machine.create();
  await made.run({ kind: 'init', slots: OWNED });
  await made.run(put(FIRST, 'one'));
  await made.run(put(SECOND, 'two', { idempotency: idempotencyOf('t', 1) }));
  await made.run(put(STAYS, 'three'));
  return made;
}

describe('KvStateMachine', () => {
  it('throws before it is open', () => {
    expect(() => new KvStateMachine().revision).toThrow('the state machine is not open');
  });

  it('reports served slots, slot states and move ids', async () => {
    const { machine } = await shard();
    expect(machine.servedSlots()).toEqual(OWNED);
    expect(machine.slotsInState(SlotState.Own)).toEqual(OWNED);
    expect(machine.slotsInState(SlotState.None)).toEqual([[5_000, 8_999]]);
    expect(machine.slotsInState(SlotState.Frozen)).toEqual([]);
    expect([machine.moveOf(0), machine.highestMoveOf(0), machine.stateOf(0)]).toEqual([0, 0, SlotState.Own]);
  });

  it('reports slot states during a move and after its abort', async () => {
    const made = await shard();
    await made.run({ kind: 'begin_export', move: 7, slots: MOVING });
    const { machine } = made;
    expect(machine.servedSlots()).toEqual(OWNED);
    expect(machine.slotsInState(SlotState.Exporting)).toEqual(MOVING);
    expect([machine.moveOf(99), machine.highestMoveOf(99), machine.moveOf(100)]).toEqual([7, 7, 0]);
    await made.run({ kind: 'freeze', move: 7, round: 1, slots: MOVING });
    expect(machine.servedSlots()).toEqual([
      [100, 4_999],
      [9_100, 16_383],
    ]);
    expect([machine.serves(99), machine.serves(100), machine.stateOf(99)]).toEqual([false, true, SlotState.Frozen]);
    await made.run({ kind: 'unfreeze', move: 7, slots: MOVING });
    expect(machine.servedSlots()).toEqual(OWNED);
    expect([machine.moveOf(99), machine.highestMoveOf(99)]).toEqual([0, 7]);
    expect(machine.slotsInState(SlotState.Exporting)).toEqual([]);
  });

  it('reports statistics per slot and in total', async () => {
    const made = await shard();
    const { machine } = made;
    const everything = [[0, 16_383]] as const;
    const stats = machine.slotStats(everything);
    expect(stats.map(({ slot, keys }) => [slot, keys])).toEqual(
      [FIRST, SECOND, STAYS]
        .map(slotOf)
        .sort((a, b) => a - b)
        .map((slot) => [slot, 1]),
    );
    const bytes = stats.reduce((sum, each) => sum + each.bytes, 0);
    expect(machine.servedTotals()).toEqual({ keys: 3, bytes });
    expect(machine.slotTotals(everything)).toMatchObject({ keys: 3, bytes, idempotencyRecords: 1 });
    expect(machine.slotStats([[slotOf(STAYS), slotOf(STAYS)]])).toHaveLength(1);
    expect(machine.slotTotals([[slotOf(STAYS), slotOf(STAYS)]])).toMatchObject({ keys: 1, idempotencyRecords: 0 });
    expect(machine.slotStats([[slotOf(STAYS) + 1, slotOf(STAYS) + 1]])).toEqual([]);
    // Frozen slots do not count as served.
    await made.run({ kind: 'begin_export', move: 7, slots: MOVING });
    await made.run({ kind: 'freeze', move: 7, round: 1, slots: MOVING });
    expect(machine.servedTotals().keys).toBe(1);
    expect(machine.slotStats(everything)).toEqual(stats);
  });

  it('reports the contents, freeze round and purge status of single slots', async () => {
    const { machine } = await shardAfter(
      put('{a}', 'v'),
      { kind: 'begin_export', move: 7, slots: B },
      { kind: 'freeze', move: 7, round: 3, slots: B },
    );
    expect(machine.servedTotals()).toEqual({ keys: 1, bytes: machine.slotTotals(A).bytes });
    expect([machine.countIn(SlotState.Frozen), machine.freezeRoundOf(slotOf('{b}'))]).toEqual([1, 3]);
    expect(machine.purged(B)).toBe(false);
  });

  it('counts the changes after a sequence number during an export', async () => {
    const made = await shard();
    const { machine } = made;
    await made.run(put(FIRST, 'before'));
    expect([machine.changeSequence, machine.changesAfter(MOVING, 0)]).toEqual([0, 0]);
    await made.run({ kind: 'begin_export', move: 7, slots: MOVING });
    await made.run(put(FIRST, 'noted'));
    await made.run(put(STAYS, 'not noted'));
    const note = machine.changeSequence;
    expect(machine.changesAfter(MOVING, 0)).toBe(1);
    await made.run(del(SECOND, { idempotency: idempotencyOf('u', 2) }));
    await made.run(put(FIRST, 'noted again'));
    expect(machine.changesAfter(MOVING, note)).toBe(3);
    expect(machine.changesAfter([[slotOf(STAYS), slotOf(STAYS)]], 0)).toBe(0);
    expect(machine.changesAfter(MOVING, machine.changeSequence)).toBe(0);
    await made.run({ kind: 'unfreeze', move: 7, slots: MOVING });
    expect(machine.changesAfter(MOVING, 0)).toBe(0);
  });

  it('looks up a key as found, missing or not served', async () => {
    const made = await shard();
    const look = (key: string) => made.machine.lookup(Buffer.from(key));
    expect(look(FIRST)).toMatchObject({ kind: 'found', record: { value: Buffer.from('one'), version: 1 } });
    const [absent = ''] = keysIn(OWNED, 1, 'absent-');
    expect(look(absent)).toEqual({ kind: 'missing' });
    const [foreign = ''] = keysIn([[6_000, 7_000]], 1, 'foreign-');
    expect(look(foreign)).toEqual({ kind: 'not_serving', slot: slotOf(foreign), state: SlotState.None, move: 0 });
  });
});
