import { expect, it } from 'vitest';
import type { KvCommand, KvResult, Vote } from '../../../../src/kv/storage/store/index.ts';
import { EVERYTHING, part, put } from '../../../kv/storage/store/support/commands.ts';
import { AtomicCommit } from './atomic-commit.ts';

type Step = [KvCommand, KvResult, number];

const id = { home: 1, index: 5 };
const vote: Vote = { kind: 'voted', index: 5, handoff: [], holds: true, success: [], failure: [], revision: 0 };
const decision = { succeeded: true, revision: 1, participants: [[2, 5]] } as const;
const ok = { kind: 'ok' } as const;
const begin: Step = [{ kind: 'txn_begin', home: 1, part: part([put('a', '')]) }, { kind: 'begun', id, vote }, 1];
const prepare = (txn = id): Step => [{ kind: 'txn_prepare', id: txn, part: part([put('b', '')]) }, vote, 2];
const ranges = [{ start: Buffer.from('b'), end: Buffer.from('c'), exists: false }];
const lockRange = (txn = { home: 3, index: 1 }): Step => [
  { kind: 'txn_prepare', id: txn, part: { ...part([]), ranges } },
  vote,
  2,
];
const write = (key: string, group: number): Step => [put(key, ''), { kind: 'missing' }, group];
const decide: Step = [
  { kind: 'txn_decide', id, decision, result: null },
  { kind: 'resolved', decision, wasPending: true },
  1,
];
const commit: Step = [{ kind: 'txn_finish', id, commit: { ...decision, prepareIndex: 5 } }, ok, 2];
const abort: Step = [{ kind: 'txn_finish', id, commit: null }, ok, 2];
const forget: Step = [{ kind: 'txn_forget', ids: [id] }, ok, 1];
const freeze = (kind: string): Step => [
  { kind: 'freeze', move: 1, round: 1, slots: EVERYTHING },
  { kind } as KvResult,
  2,
];

function violations(steps: Step[], emptyShard?: number): string[] {
  const invariant = new AtomicCommit((group) => group === emptyShard);
  return [begin, ...steps].flatMap((step) => invariant.applied(...step) ?? []);
}

it('accepts a commit with repeated messages', () => {
  expect(violations([prepare(), prepare(), freeze('busy'), decide, commit, commit, forget, freeze('frozen')])).toEqual(
    [],
  );
});

it('accepts a shared range lock, and writes beyond its range or its shard', () => {
  expect(violations([lockRange(), lockRange(id), write('c', 2), write('b1', 1), freeze('busy')])).toEqual([]);
});

it('lets a shard without slots retire with a range lock, but not with a key lock', () => {
  expect(violations([lockRange(id), decide, forget, abort], 2)).toEqual([]);
  expect(violations([prepare(), decide, forget], 2)).toEqual([expect.stringContaining('forgotten before')]);
});

it.each<[string, Step[]]>([
  ['with locks is frozen', [prepare(), freeze('frozen')]],
  ['without locks is busy', [freeze('busy')]],
  ['written while', [write('a', 1)]],
  ['held a range around it', [lockRange(), write('b1', 2)]],
  ['held a range around it', [lockRange(), prepare()]],
  ['held a key in it', [prepare(), lockRange()]],
  ['with locks is frozen', [lockRange(), freeze('frozen')]],
  ['locked while', [prepare(), prepare({ home: 3, index: 1 })]],
  ['without its locks', [decide]],
  ['not pending', [prepare(), abort, decide]],
  ['with abort instead', [prepare(), decide, abort]],
  ['instead of abort', [prepare(), commit]],
  ['forgotten before', [prepare(), decide, forget]],
  ['forgotten before', [lockRange(id), decide, forget]],
])('reports "%s"', (text, steps) => {
  expect(violations(steps)).toEqual([expect.stringContaining(text)]);
});
