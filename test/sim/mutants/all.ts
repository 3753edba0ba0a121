/** Lists the mutants of all tables. */
import { DIRECTED_MUTANTS } from './directed.js';
import type { Mutant } from './mutant.js';
import { REGRESSIONS } from './regressions.js';
import { SHARED_COMMIT_MUTANTS } from './shared-commits.js';
import { SIMULATED_MUTANTS } from './table.js';

export const MUTANTS: readonly Mutant[] = [
  ...SIMULATED_MUTANTS,
  ...DIRECTED_MUTANTS,
  ...SHARED_COMMIT_MUTANTS,
  ...REGRESSIONS,
];
