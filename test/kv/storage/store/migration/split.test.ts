/** The `begin_export` of a split, and the state that the new shard derives from its checkpoint. */
import { assert, beforeEach, expect, it, vi } from 'vitest';
import { decodeEvents, type KvCommand } from '../../../../../src/kv/storage/store/index.ts';
import { SlotState, slotOfKey, slotsOf, subtractSlots } from '../../../../../src/shardctrl/index.ts';
import { del, EVERYTHING, idempotencyOf, part, put } from '../support/commands.ts';
import { Machine } from '../support/machine.ts';
import { MemoryRows } from '../support/memory-rows.ts';

const slotOf = (tag: string) => slotsOf([slotOfKey(Buffer.from(tag))]);

const STEP = { move: 5, slots: slotOf('a') };
const SPLIT = { kind: 'begin_export', ...STEP, child: { id: 2, members: [{ node: 'n1', replica: 1 }] } } as const;
const CANCEL: KvCommand = { kind: 'unfreeze', ...STEP };
const ID = { home: 9, index: 1 };

/** Installs an empty slot that the shard `from` froze at index 70. */
const arrival = (tag: string, move: number, from: number): KvCommand[] => {
  const step = { move, slots: slotOf(tag) };
  const handoff = { freeze: [from, 70], inherited: [] } as const;
  return [
    { kind: 'page', ...step, records: [] },
    { kind: 'install', ...step, round: 1, digest: '0'.repeat(32), revision: 0, clockMs: 0, handoff },
  ];
};

let source: Machine;

beforeEach(async () => {
  source = await Machine.create();
  await run({ kind: 'init', slots: subtractSlots(EVERYTHING, slotOf('x')) });
});

/** Returns the results, with `+fork` for each command that forks. */
async function run(...commands: KvCommand[]): Promise<string> {
  const results: string[] = [];
  for (const command of commands) {
    const { kind } = await source.run(command);
    results.push(source.machine.takeFork() === null ? kind : `${kind}+fork`);
  }
  return results.join(' ');
}

async function split(): Promise<Machine> {
  await source.run(SPLIT);
  return source.fork();
}

/** Runs the cutover, and returns the result of the install. */
async function cutOver(child: Machine): Promise<string> {
  const frozen = await source.run({ kind: 'freeze', ...STEP, round: 1 });
  assert(frozen.kind === 'frozen');
  const records = await source.machine.exportChanges(STEP.slots, 0).next({ rows: 100, bytes: 1 << 20 });
  await child.run({ kind: 'page', ...STEP, records });
  const { digest, revision, clockMs, index } = frozen.receipt;
  const handoff = { freeze: [1, index], inherited: [...source.machine.handoffs] } as const;
  return (await child.run({ kind: 'install', ...STEP, round: 1, digest, revision, clockMs, handoff })).kind;
}

function read({ machine }: Machine, key: string): string {
  const result = machine.lookup(Buffer.from(key));
  return result.kind === 'found' ? `${result.record.value}` : result.kind;
}

it.each<[string, KvCommand[], string]>([
  ['keeps serving', [SPLIT, put('a', '1')], 'ok+fork stored'],
  ['does not fork on a duplicate', [SPLIT, put('a', '1'), SPLIT], 'ok+fork stored ok'],
  ['does not fork again after a cancellation', [SPLIT, CANCEL, SPLIT], 'ok+fork ok undone'],
  ['does not fork if the cancellation came first', [CANCEL, SPLIT], 'ok undone'],
  ['forks in the next move', [SPLIT, CANCEL, { ...SPLIT, move: 6 }, SPLIT], 'ok+fork ok ok+fork stale'],
  ['does not fork for a copy', [{ kind: 'begin_export', ...STEP }], 'ok'],
  ['needs all of its slots', [{ ...SPLIT, slots: EVERYTHING }], 'busy'],
])('%s', async (_, commands, results) => {
  expect(await run(...commands)).toBe(results);
});

it('does not fork from a snapshot or after a restart', async () => {
  await source.run(SPLIT);
  expect((await Machine.restoredFrom(source)).machine.takeFork()).toBeNull();
  await source.reopen();
  expect(await run(SPLIT)).toBe('ok');
});

it('starts the new shard as the destination of the move, without other slots, moves, locks or history', async () => {
  await run(
    put('a', '1'),
    put('b', '1'),
    ...arrival('x', 3, 7),
    { kind: 'begin_export', move: 4, slots: slotOf('b') },
    put('b', '2'),
    { kind: 'txn_begin', home: 1, part: part([put('{a}locked', '1')]) },
  );
  const { machine } = await split();
  expect([machine.servedSlots(), machine.slotsInState(SlotState.Importing)]).toEqual([[], STEP.slots]);
  expect(machine.slotTotals(EVERYTHING)).toEqual(source.machine.slotTotals(STEP.slots));
  expect([machine.txns.bytes, machine.handoffs.size, machine.changesAfter(EVERYTHING, 0)]).toEqual([0, 0, 0]);
  expect(decodeEvents(machine.history.read(0, 1 << 20).events)).toEqual([]);
});

it('hands over records, expiry times and idempotency records', async () => {
  const write = put('a', '1', { ttlMs: 5_000, idempotency: idempotencyOf('t', 1) });
  const stored = await source.run(write);
  await run(put('b', '2', { ttlMs: 5_000 }));
  const child = await split();
  expect(await cutOver(child)).toBe('installed');
  expect(await child.run(write)).toMatchObject(stored);
  expect(await child.run(put('{a}2', '3'))).toMatchObject({ revision: source.machine.revision + 1 });
  expect(read(child, 'b')).toBe('not_serving');
  const due = await child.machine.nextExpireCommand(child.machine.clockMs + 5_000, 10);
  expect(due?.keys.map(({ key }) => `${key}`)).toEqual(['a']);
});

it('looks up each imported key, because the checkpoint may already have it', async () => {
  await run(put('{a}1', 'old'), put('{a}2', 'old'), put('{a}3', 'old'));
  const child = await split();
  // In ascending order, as in a bulk copy, whose rows an ordinary import stores without a lookup.
  await run(put('{a}1', 'new'), put('{a}2', 'new'), del('{a}3'));
  expect(await cutOver(child)).toBe('installed');
  expect(['{a}1', '{a}2', '{a}3'].map((key) => read(child, key))).toEqual(['new', 'new', 'missing']);
  expect(child.machine.servedTotals().keys).toBe(2);
});

it('receives a key that was locked at the checkpoint, an expiry and an idempotency record as changes', async () => {
  const write = put('{a}late', '1', { idempotency: idempotencyOf('t', 1) });
  await run(put('{a}ttl', '1', { ttlMs: 5_000 }), { kind: 'txn_prepare', id: ID, part: part([put('a', 'txn')]) });
  const child = await split();
  source.nowMs += 6_000;
  await run({ kind: 'txn_finish', id: ID, commit: { succeeded: true, revision: 10, prepareIndex: source.index - 1 } });
  await run((await source.machine.nextExpireCommand(source.nowMs, 10))!);
  const stored = await source.run(write);
  expect(await cutOver(child)).toBe('installed');
  expect([read(child, 'a'), child.machine.servedTotals().keys]).toEqual(['txn', 2]);
  expect(await child.run(write)).toMatchObject(stored);
  expect((await child.run(put('a', 'unlocked'))).kind).toBe('stored');
});

it('reads and writes a number of rows that does not depend on the data', { tags: 'slow' }, async () => {
  for (let i = 0; i < 2_000; i++) await run(put(`{${'ab'[i % 2]}}${i}`, 'value', { ttlMs: 5_000 }));
  await source.run(SPLIT);
  const range = vi.spyOn(source.engine, 'range');
  const rows = Object.assign(new MemoryRows(), { get: (key: Uint8Array) => source.engine.get(key), delete: vi.fn() });
  await source.machine.takeFork()!.prepare(source.engine, rows, async () => {});
  const read = range.mock.settledResults.flatMap(({ value }) => value).length;
  expect(read + rows.all.size + rows.delete.mock.calls.length).toBeLessThan(250);
});
