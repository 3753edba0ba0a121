/** The variants of split.pml: the full model, and the model without each guard. */
import type { Finding, Variant } from './variants.js';

const FULL: Variant = {
  name: 'split',
  model: 'split.pml',
  search: 'dfs',
  defines: {},
  expected: 'quiet',
  small: true,
  quick: true,
};

const without = (guard: string, expected: Finding): Variant => ({
  ...FULL,
  name: `split without ${guard}`,
  defines: { [`NO_${guard}`]: 1 },
  expected,
});

export const SPLIT_VARIANTS: readonly Variant[] = [
  FULL,
  without('LOCK_BUSY', 'FROZEN_LOCK'),
  without('FENCE', 'LOST'),
  without('AWAIT_FENCE', 'LOST'),
  without('FORWARD', 'TWO_OWNERS'),
  without('FROZEN', 'DIVERGED'),
  without('RECORD', 'LOST'),
  without('JOIN', 'DIVERGED'),
  without('RECHECK', 'DIVERGED'),
  without('BLANK', 'FORGOTTEN'),
  without('EXISTING', 'FORGOTTEN'),
  without('AWAIT_CHILD', 'LOST'),
];
