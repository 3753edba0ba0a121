/**
 * Tests the guards table of docs/design/migration.md: each slot state against each command of an older, the same and a
 * newer move.
 */
import { describe, expect, it } from 'vitest';
import type { KvCommand } from '../../../../../src/kv/storage/store/index.ts';
import type { SlotRanges } from '../../../../../src/shardctrl/index.ts';
import { put } from '../support/commands.ts';
import { A, shardAfter } from '../support/few-slots.ts';
import { Machine } from '../support/machine.ts';
import { exportAll, HANDOFF, keysIn, moveSlots } from '../support/moves.ts';

const SLOTS: SlotRanges = [
  [0, 80],
  [200, 260],
];
const MOVE = 10;
const KEYS = keysIn(SLOTS, 12);

async function owner(): Promise<Machine> {
  const shard = await Machine.create();
  await shard.run({ kind: 'init', slots: [[0, 300]] });
  for (const key of KEYS) await shard.run(put(key, `value of ${key}`));
  return shard;
}

const step = (kind: 'begin_export' | 'abort_import' | 'unfreeze' | 'release', move = MOVE): KvCommand =>
  ({ kind, move, slots: SLOTS }) as KvCommand;
const freezing = (round: number, move = MOVE): KvCommand => ({ kind: 'freeze', move, round, slots: SLOTS });
const thaw = (round: number, move = MOVE): KvCommand => ({ kind: 'thaw', move, round, slots: SLOTS });
const fence = (round: number, move = MOVE): KvCommand => ({ kind: 'fence', move, round, slots: SLOTS });

async function after(shard: Machine, ...commands: KvCommand[]): Promise<Machine> {
  for (const command of commands) await shard.run(command);
  return shard;
}

async function importer(move = MOVE): Promise<Machine> {
  const source = await after(await owner(), step('begin_export', move), freezing(1, move));
  const records = (await exportAll(source, SLOTS)).flat();
  return after(await Machine.create(), { kind: 'page', move, slots: SLOTS, records });
}

async function installed(): Promise<Machine> {
  const source = await owner();
  const shard = await Machine.create();
  await moveSlots(source, shard, MOVE, SLOTS);
  return shard;
}

const SITUATIONS = {
  'NONE, new': async () => after(await Machine.create(), { kind: 'expire', keys: [], idempotency: [] }),
  'NONE, import 10 aborted': async () => after(await importer(), step('abort_import')),
  'NONE, import 10 aborted and swept': async () => {
    const shard = await after(await importer(), step('abort_import'));
    await shard.sweep();
    return shard;
  },
  'NONE, 10 aborted before it began': async () => after(await Machine.create(), step('abort_import')),
  'NONE, given away by 10': async () => after(await owner(), step('begin_export'), freezing(1), step('release')),
  'OWN, new': () => owner(),
  'OWN, 10 undone': async () => after(await owner(), step('begin_export'), step('unfreeze')),
  'OWN, 10 undone before it began': async () => after(await owner(), step('unfreeze')),
  'OWN, installed by 10': () => installed(),
  'EXPORTING 10': async () => after(await owner(), step('begin_export')),
  'FROZEN 10, round 1': async () => after(await owner(), step('begin_export'), freezing(1)),
  'EXPORTING 10, thawed round 1': async () => after(await owner(), step('begin_export'), freezing(1), thaw(1)),
  'FROZEN 10, round 2': async () => after(await owner(), step('begin_export'), freezing(1), thaw(1), freezing(2)),
  'IMPORTING 10': () => importer(),
  'IMPORTING 10, fenced round 1': async () => after(await importer(), fence(1)),
} as const;
type Situation = keyof typeof SITUATIONS;

const COLUMNS = [
  'begin',
  'page',
  'freeze1',
  'freeze2',
  'install1',
  'install2',
  'fence1',
  'fence2',
  'thaw1',
  'thaw2',
  'abort',
  'unfreeze',
  'release',
] as const;
type Column = (typeof COLUMNS)[number];

/** Results by column. `*` marks a command that changes the state. */
type Row = string;

const OLDER: Row = 'stale stale stale stale stale stale stale stale stale stale ended ended ok';
const NEWER_AT_BUSY: Row = 'busy busy stale stale stale stale stale stale stale stale busy busy stale';
const NEWER_AT_NONE: Row = 'busy ok* stale stale stale stale stale stale stale stale aborted* busy stale';
const NEWER_AT_OWN: Row = 'ok* busy stale stale stale stale stale stale stale stale busy ok* stale';
const ABORTED: Row = 'stale aborted stale stale aborted aborted aborted aborted stale stale aborted stale stale';
const UNDONE: Row = 'undone stale stale stale stale stale stale stale stale stale stale ok stale';

/** The results for the current move (10), a newer one (11) and an older one (9, or null if there is none). */
const TABLE: Readonly<Record<Situation, readonly [same: Row, newer: Row, older: Row | null]>> = {
  'NONE, new': [NEWER_AT_NONE, NEWER_AT_NONE, null],
  'NONE, import 10 aborted': [ABORTED, NEWER_AT_NONE, OLDER],
  'NONE, import 10 aborted and swept': [ABORTED, NEWER_AT_NONE, OLDER],
  'NONE, 10 aborted before it began': [ABORTED, NEWER_AT_NONE, OLDER],
  'NONE, given away by 10': [
    'stale stale stale stale stale stale stale stale stale stale stale stale ok',
    NEWER_AT_NONE,
    OLDER,
  ],
  'OWN, new': [NEWER_AT_OWN, NEWER_AT_OWN, null],
  'OWN, 10 undone': [UNDONE, NEWER_AT_OWN, OLDER],
  'OWN, 10 undone before it began': [UNDONE, NEWER_AT_OWN, OLDER],
  'OWN, installed by 10': [
    'stale ok stale stale installed installed installed installed stale stale installed stale stale',
    NEWER_AT_OWN,
    OLDER,
  ],
  'EXPORTING 10': [
    'ok stale frozen* frozen* stale stale stale stale stale stale stale ok* stale',
    NEWER_AT_BUSY,
    OLDER,
  ],
  'FROZEN 10, round 1': [
    'ok stale frozen stale stale stale stale stale thawed* stale stale ok* ok*',
    NEWER_AT_BUSY,
    OLDER,
  ],
  'EXPORTING 10, thawed round 1': [
    'ok stale round_over frozen* stale stale stale stale thawed stale stale ok* stale',
    NEWER_AT_BUSY,
    OLDER,
  ],
  'FROZEN 10, round 2': [
    'ok stale round_over frozen stale stale stale stale thawed thawed* stale ok* ok*',
    NEWER_AT_BUSY,
    OLDER,
  ],
  'IMPORTING 10': [
    'stale ok stale stale installed* installed* ok* ok* stale stale aborted* stale stale',
    NEWER_AT_BUSY,
    OLDER,
  ],
  'IMPORTING 10, fenced round 1': [
    'stale ok stale stale round_over installed* ok ok* stale stale aborted* stale stale',
    NEWER_AT_BUSY,
    OLDER,
  ],
};

function command(column: Column, move: number, shard: Machine): KvCommand {
  const { digest } = shard.machine.slotTotals(SLOTS);
  switch (column) {
    case 'begin':
      return step('begin_export', move);
    case 'page':
      return { kind: 'page', move, slots: SLOTS, records: [] };
    case 'freeze1':
    case 'freeze2':
      return freezing(column === 'freeze1' ? 1 : 2, move);
    case 'install1':
    case 'install2': {
      const round = column === 'install1' ? 1 : 2;
      return { kind: 'install', move, round, slots: SLOTS, digest, revision: 1, clockMs: 1, handoff: HANDOFF };
    }
    case 'fence1':
    case 'fence2':
      return fence(column === 'fence1' ? 1 : 2, move);
    case 'thaw1':
    case 'thaw2':
      return thaw(column === 'thaw1' ? 1 : 2, move);
    case 'abort':
      return step('abort_import', move);
    case 'unfreeze':
      return step('unfreeze', move);
    case 'release':
      return step('release', move);
  }
}

async function resultsOf(situation: Situation, move: number): Promise<Row> {
  const cells: string[] = [];
  let shard = await SITUATIONS[situation]();
  for (const column of COLUMNS) {
    const before = shard.machine.stateHash();
    const result = await shard.run(command(column, move, shard));
    const changed = shard.machine.stateHash() !== before;
    cells.push(`${result.kind}${changed ? '*' : ''}`);
    // An unchanged shard can be reused.
    if (!changed && result.kind !== 'frozen') continue;
    await shard.reopen();
    expect(await shard.run(command(column, move, shard)), `${column} repeated`).toEqual(result);
    shard = await SITUATIONS[situation]();
  }
  const hash = shard.machine.stateHash();
  await shard.reopen();
  expect(shard.machine.stateHash()).toBe(hash);
  return cells.join(' ');
}

describe('move guards', () => {
  for (const [situation, [same, newer, older]] of Object.entries(TABLE)) {
    it(`${situation}: commands of its own move`, async () => {
      expect(await resultsOf(situation as Situation, MOVE)).toBe(same);
    });
    it(`${situation}: commands of a newer move`, async () => {
      expect(await resultsOf(situation as Situation, MOVE + 1)).toBe(newer);
    });
    if (older !== null) {
      it(`${situation}: commands of an older move`, async () => {
        expect(await resultsOf(situation as Situation, MOVE - 1)).toBe(older);
      });
    }
  }
});

it('keeps a later round fenced when a fence arrives late', async () => {
  const shard = await after(await importer(), fence(2), fence(1));
  expect(await shard.run(command('install2', MOVE, shard))).toEqual({ kind: 'round_over' });
});

// The table mixes empty and non-empty slots, so a rejection by one kind could mask the other.
describe('a single-slot move', () => {
  const move = { move: MOVE, slots: A };

  it('rejects a page for an empty owned slot', async () => {
    const shard = await shardAfter();
    expect(await shard.run({ kind: 'page', ...move, records: [] })).toEqual({ kind: 'busy' });
  });

  it('rejects a freeze or thaw after the release', async () => {
    const shard = await shardAfter(
      put('{a}', 'v'),
      { kind: 'begin_export', ...move },
      { kind: 'freeze', round: 1, ...move },
    );
    await shard.run({ kind: 'release', ...move });
    for (const kind of ['freeze', 'thaw'] as const) {
      expect(await shard.run({ kind, round: 1, ...move })).toEqual({ kind: 'stale' });
    }
  });
});
