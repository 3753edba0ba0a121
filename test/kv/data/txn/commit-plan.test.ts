import { describe, expect, it } from 'vitest';
import { type CommitPlan, type PlanInput, planCommit } from '../../../../src/kv/data/txn/commit-plan.ts';
import type { KeyState } from '../../../../src/kv/data/txn/obstacles.ts';

/** The shard of each key. The shards are out of order, and 10 sorts before 2 as a string. */
const SHARDS = { a: 2, b: 10, c: 1, d: 10 };
const HOME = SHARDS.a;
const SLOW_AFTER_MS = 250;

interface Situation extends Partial<Pick<PlanInput, 'refuter' | 'budgetMs'>> {
  readonly states?: Partial<Record<string, KeyState>>;
  readonly slow?: readonly number[];
}

/** How a plan differs from the plan that waits for nothing, and the names of the contended keys. */
type Expected = Partial<CommitPlan> & { readonly keys?: readonly string[] };

describe('planCommit', () => {
  it.each<[string, Situation, Expected]>([
    ['waits for nothing without conflicts or slow shards', {}, {}],
    ['does not wait after a chance conflict on one key', { states: { b: 'conflicted' } }, {}],
    ['waits only on the shard of a busy key', { states: { b: 'busy' } }, { contended: [10], keys: ['b'] }],
    ['waits on the home for a busy key there', { states: { a: 'busy' } }, { contended: [2], keys: ['a'] }],
    ['sets a wait for a stuck key apart', { states: { c: 'stuck' } }, { contended: [1], isStuck: true, keys: ['c'] }],
    [
      'waits on all shards in ascending order after conflicts on two keys',
      { states: { b: 'conflicted', d: 'conflicted' } },
      { contended: [1, 2, 10], keys: ['b', 'd'] },
    ],
    [
      'is stuck if one of several contended keys is',
      { states: { a: 'busy', c: 'stuck' } },
      { contended: [1, 2, 10], isStuck: true, keys: ['a', 'c'] },
    ],
    ['awaits the slow shards in ascending order', { slow: [10, 1] }, { awaited: [1, 10] }],
    ['ignores a slow shard that has none of the keys', { slow: [3] }, {}],
    ['does not await the home', { slow: [HOME] }, {}],
    [
      'treats a busy key and a slow shard independently',
      { states: { c: 'busy' }, slow: [10] },
      { contended: [1], awaited: [10], keys: ['c'] },
    ],
    ['awaits all other shards with a short timeout', { budgetMs: 499 }, { awaited: [1, 10], isUrgent: true }],
    ['is not urgent with time to find a slow shard and try again', { budgetMs: 500 }, {}],
    ['waits for no lock if a shard is expected to refute', { refuter: 10, states: { a: 'busy', b: 'stuck' } }, {}],
    ['awaits no slow shard but the refuter', { refuter: 10, slow: [1, 10] }, { awaited: [10] }],
    ['awaits only the refuter with a short timeout', { refuter: 1, budgetMs: 100 }, { awaited: [1], isUrgent: true }],
  ])('%s', (_title, { states = {}, slow = [], refuter, budgetMs = 5_000 }, { keys = [], ...differences }) => {
    const { plan, contendedKeys } = planCommit({
      home: HOME,
      keys: Object.entries(SHARDS).map(([name, shard]) => ({ name, shard, state: states[name] })),
      refuter,
      budgetMs,
      slowAfterMs: SLOW_AFTER_MS,
      isSlow: (shard) => slow.includes(shard),
    });
    expect(plan).toEqual({ home: HOME, contended: [], awaited: [], isStuck: false, isUrgent: false, ...differences });
    expect(contendedKeys.map(({ name }) => name)).toEqual(keys);
  });
});
