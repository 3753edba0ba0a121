/** The variants of txn.pml: the full model with either slot migrating, and the model without each guard. */
import type { Finding, Variant } from './variants.ts';

const ANCHOR = { MOVED: 0 };
const OTHER_KEY = { MOVED: 1 };

const variant = (name: string, expected: Finding, defines: Variant['defines']): Variant => ({
  name: `txn ${name}`,
  model: 'txn.pml',
  search: 'dfs',
  defines,
  expected,
  small: true,
  quick: true,
});

const without = (guard: string, expected: Finding, moved = OTHER_KEY): Variant =>
  variant(`without ${guard}`, expected, { ...moved, [`NO_${guard}`]: 1 });

export const TXN_VARIANTS: readonly Variant[] = [
  variant('while the anchor migrates', 'quiet', ANCHOR),
  variant('while the other key migrates', 'quiet', OTHER_KEY),
  without('NEW_ID', 'PARTIAL'),
  without('PREPARE_INDEX', 'APPLIED_TWICE'),
  without('IDEMPOTENCY', 'APPLIED_TWICE', ANCHOR),
  without('PENDING', 'PARTIAL'),
  without('SERVED', 'FROZEN_LOCK'),
  without('FREEZE_BUSY', 'FROZEN_LOCK'),
  without('ROUND_CONSUMED', 'TWO_OWNERS'),
  without('DIRTY', 'PARTIAL'),
  without('READ_WAIT', 'PARTIAL'),
  without('CONFIRM', 'PARTIAL'),
  without('RETIRE_WAIT', 'PARTIAL', ANCHOR),
  without('TOMBSTONE', 'LEFTOVER', ANCHOR),
];
