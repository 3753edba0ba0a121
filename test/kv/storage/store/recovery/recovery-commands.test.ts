/** The recovery commands against late steps of moves, transactions and earlier recoveries. */
import { expect, it } from 'vitest';
import type { KvCommand } from '../../../../../src/kv/storage/store/index.ts';
import { del, EVERYTHING, part, put } from '../support/commands.ts';
import { Machine } from '../support/machine.ts';
import { HANDOFF } from '../support/moves.ts';

const STEP = { move: 5, slots: EVERYTHING };
const INIT: KvCommand = { kind: 'init', slots: EVERYTHING };
const EXPORT: KvCommand = { kind: 'begin_export', ...STEP };
const FREEZE: KvCommand = { kind: 'freeze', ...STEP, round: 1 };
const PAGE: KvCommand = { kind: 'page', ...STEP, records: [] };
const INSTALL: KvCommand = {
  kind: 'install',
  ...STEP,
  round: 1,
  digest: '0'.repeat(32),
  revision: 0,
  clockMs: 0,
  handoff: HANDOFF,
};
const RELEASE: KvCommand = { kind: 'release', ...STEP };
const FENCE: KvCommand = { kind: 'fence_moves', move: 9 };
const KEEP: KvCommand = { kind: 'reassign', move: 9, revision: 0, forced: false, slots: EVERYTHING };
const DROP: KvCommand = { ...KEEP, slots: [] };
const PUT = put('a', '1');
const PREPARE: KvCommand = { kind: 'txn_prepare', id: { home: 2, index: 1 }, part: part([PUT]) };

it.each<[string, KvCommand[], string]>([
  ['keeps serving while fenced', [INIT, EXPORT, FENCE, PUT], 'ok ok ok stored'],
  ['fences an install in flight', [PAGE, FENCE, INSTALL], 'ok ok stale'],
  ['fences an import that has not begun', [FENCE, PAGE], 'ok stale'],
  [
    'keeps a frozen copy',
    [INIT, PUT, EXPORT, FREEZE, FENCE, RELEASE, KEEP, del('a')],
    'ok stored ok frozen ok stale ok deleted',
  ],
  ['ends an export', [INIT, EXPORT, KEEP, FREEZE, EXPORT], 'ok ok ok stale stale'],
  ['ignores an earlier recovery', [{ ...KEEP, move: 10 }, FENCE, DROP, PUT], 'ok stale stale stored'],
  ['keeps the locks of kept slots', [INIT, PREPARE, KEEP, PUT], 'ok voted ok blocked'],
  ['drops the locks of dropped slots', [INIT, PREPARE, DROP, PUT, KEEP, PUT], 'ok voted ok not_serving ok stored'],
])('%s', async (_, commands, results) => {
  const shard = await Machine.create();
  expect(commands.map((command) => shard.apply(command).kind).join(' ')).toBe(results);
});
