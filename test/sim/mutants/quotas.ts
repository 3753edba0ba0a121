/** Mutants of quotas, which have a simulation of their own. */
import type { TestedMutant } from './mutant.ts';

const test = ['test/sim/quotas/quotas.slow.test.ts', 'keeps a writer within its quota'] as const;

export const QUOTA_MUTANTS: readonly TestedMutant[] = [
  {
    name: 'quota-forgotten-in-split',
    property: 'a quota holds while a new shard counts its keys',
    file: 'src/kv/data/space/quota-ledger.ts',
    find: 'Math.max(this.usedBytes + grown, isDisjoint ? sum : 0)',
    replace: 'sum',
    test,
  },
  {
    name: 'quota-ignored-in-transactions',
    property: 'a transaction that adds data beyond a quota is refused',
    file: 'src/kv/storage/store/txn/conclude.ts',
    find: 'isLimited ? exceededLimit(growthIn(parts, branch)) : null',
    replace: 'null',
    test,
  },
];
