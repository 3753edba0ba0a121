/** Lists the mutants of all tables. */
import { DIRECTED_MUTANTS } from './directed.ts';
import type { Mutant } from './mutant.ts';
import { QUOTA_MUTANTS } from './quotas.ts';
import { REGRESSIONS } from './regressions.ts';
import { SHARED_COMMIT_MUTANTS } from './shared-commits.ts';
import { SIMULATED_MUTANTS } from './table.ts';

export const MUTANTS: readonly Mutant[] = [
  ...SIMULATED_MUTANTS,
  ...DIRECTED_MUTANTS,
  ...SHARED_COMMIT_MUTANTS,
  ...QUOTA_MUTANTS,
  ...REGRESSIONS,
];
