/** The `split` command, and the state that the new shard derives from a checkpoint. */
import { assert, beforeEach, expect, it, vi } from 'vitest';
import {
  decodeCommand,
  decodeEvents,
  encodeCommand,
  type KvCommand,
} from '../../../../../src/kv/storage/store/index.js';
import { slotOfKey, slotsOf, subtractSlots } from '../../../../../src/shardctrl/index.js';
import { EVERYTHING, part, put, token } from '../support/commands.js';
import { Machine } from '../support/machine.js';
import { MemoryRows } from '../support/memory-rows.js';

const slotOf = (tag: string) => slotsOf([slotOfKey(Buffer.from(tag))]);

const STEP = { move: 5, slots: slotOf('a') };
const SPLIT = { kind: 'split', ...STEP, from: 1, to: 2, members: [{ node: 'n1', replica: 1 }] } as const;
const CANCEL: KvCommand = { kind: 'unfreeze', ...STEP };
const RELEASE: KvCommand = { kind: 'release', ...STEP };
const PUT = put('a', '1');
const ID = { home: 9, index: 1 };
const lock = (key: string): KvCommand => ({ kind: 'txn_prepare', id: ID, part: part([put(key, 'x')]) });
const UNLOCK: KvCommand = { kind: 'txn_finish', id: ID, commit: null };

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
  await run({ kind: 'init', slots: [slotOf('x'), slotOf('y')].reduce(subtractSlots, EVERYTHING) });
});

async function run(...commands: KvCommand[]): Promise<string> {
  const results: string[] = [];
  for (const command of commands) results.push((await source.run(command)).kind);
  return results.join(' ');
}

const eventsOf = ({ machine }: Machine) => decodeEvents(machine.history.read(0, 1 << 20).events);

it.each<[string, KvCommand[], string]>([
  ['stops serving only its slots', [SPLIT, PUT, put('b', '1')], 'frozen not_serving stored'],
  ['is fenced by an earlier cancellation', [CANCEL, SPLIT, PUT], 'ok undone stored'],
  ['can be retried with a new id', [CANCEL, { ...SPLIT, move: 6 }, SPLIT, CANCEL], 'ok frozen stale ended'],
  ['only goes forward', [SPLIT, CANCEL, { kind: 'thaw', ...STEP, round: 0 }, PUT], 'frozen frozen stale not_serving'],
  ['is deferred by a lock', [lock('a'), SPLIT, UNLOCK, SPLIT], 'voted busy ok frozen'],
  ['is deferred by an export', [{ kind: 'begin_export', ...STEP, move: 4 }, SPLIT], 'ok busy'],
  ['needs all of its slots', [{ ...SPLIT, slots: EVERYTHING }, PUT], 'busy stored'],
  [
    'ignores a repeat after the slots return',
    [SPLIT, RELEASE, ...arrival('a', 6, 2), SPLIT],
    'frozen ok ok installed stale',
  ],
])('%s', async (_, commands, results) => {
  expect(await run(...commands)).toBe(results);
});

it('keeps its encoding', () => {
  const bytes = encodeCommand(SPLIT, 0);
  expect(decodeCommand(bytes)).toMatchObject({ command: SPLIT });
  expect(bytes.toString('hex')).toBe(
    '013600000000000000000000000000001440000000000000f03f0000000000000040' +
      '0100873c873c01000000000000000000f03f02006e31',
  );
});

it('hands over records, expiries, idempotency records, counters and the handoff vector', async () => {
  const write = put('a', '1', { ttlMs: 5_000, idempotency: token('t', 1) });
  const stored = await source.run(write);
  await run(put('b', '2', { ttlMs: 5_000 }), ...arrival('x', 3, 7));
  const frozen = await source.run(SPLIT);
  assert(frozen.kind === 'frozen');
  const { index, revision, clockMs, ...totals } = frozen.receipt;
  const child = (await source.fork())!;

  expect(await source.run(SPLIT)).toEqual(frozen);
  expect([child.machine.clockMs, child.machine.level]).toEqual([clockMs, 1]);
  expect(Object.fromEntries(child.machine.handoffs)).toEqual({ 1: index, 7: 70 });
  expect(await child.run({ kind: 'fence', ...STEP, round: 0 })).toEqual({ kind: 'installed', index, totals });
  expect(await child.run(write)).toMatchObject(stored);
  expect(await child.run(put('{a}2', '3'))).toMatchObject({ revision: revision + 1 });
  expect(child.machine.lookup(Buffer.from('b')).kind).toBe('not_serving');
  const due = await child.machine.nextExpireCommand(clockMs + 5_000, 10);
  expect(due?.keys.map(({ key }) => `${key}`)).toEqual(['a']);
});

it('derives the same state from a later checkpoint, without transactions, history or other moves', async () => {
  await run(put('a', '1', { ttlMs: 5_000 }), put('b', '1'), SPLIT);
  const [fork] = source.machine.forks();
  const early = (await source.fork())!;
  source.nowMs += 60_000;
  await run(
    { kind: 'expire', keys: [{ key: Buffer.from('a'), revision: 1 }], idempotency: [] },
    { kind: 'begin_export', move: 6, slots: slotOf('b') },
    put('b', '2'),
    { kind: 'txn_begin', home: 1, part: part([put('c', '1')]) },
    { ...SPLIT, move: 7, to: 3, slots: slotOf('d') },
    ...arrival('y', 8, 4),
  );
  await source.reopen();
  const late = (await source.fork(fork))!;

  expect(late.machine.stateHash()).toBe(early.machine.stateHash());
  expect(late.machine.lookup(Buffer.from('a')).kind).toBe('found');
  expect([late.machine.txns.bytes, late.machine.forks()]).toEqual([0, []]);
  expect(eventsOf(late)).toEqual([{ kind: 'arrived', index: fork!.index, freeze: [1, fork!.index] }]);
});

it.each<KvCommand>([RELEASE, { kind: 'reassign', move: 9, revision: 0, forced: false, slots: EVERYTHING }])(
  'rejects a checkpoint from after $kind',
  async (command) => {
    await run(PUT, SPLIT);
    const [fork] = source.machine.forks();
    await run(command);
    expect(source.machine.forks()).toEqual([]);
    expect(await source.fork(fork)).toBeNull();
  },
);

it('reads and writes a number of rows that does not depend on the data', { tags: 'slow' }, async () => {
  for (let i = 0; i < 2_000; i++) await run(put(`{${'ab'[i % 2]}}${i}`, 'value', { ttlMs: 5_000 }));
  await run(SPLIT);
  const range = vi.spyOn(source.engine, 'range');
  const rows = Object.assign(new MemoryRows(), { get: (key: Uint8Array) => source.engine.get(key), delete: vi.fn() });
  await source.machine.forks()[0]!.prepare(source.engine, rows);
  const read = range.mock.settledResults.flatMap(({ value }) => value).length;
  expect(read + rows.all.size + rows.delete.mock.calls.length).toBeLessThan(250);
});
