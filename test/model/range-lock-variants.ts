/** The variants of range-locks.pml: the full model, and the model without each guard. */
import type { Finding, Variant } from './variants.ts';

type Defines = Variant['defines'];

const WRITES = { WRITES: 1 };
const MOVE = { MOVE: 1 };
const EXPIRY = { EXPIRY: 1 };
const RIVALS = { RIVALS: 1 };

const variant = (name: string, expected: Finding, defines: Defines): Variant => ({
  name: `txn range ${name}`,
  model: 'range-locks.pml',
  search: 'dfs',
  defines,
  expected,
  small: true,
  quick: true,
});

const without = (guard: string, expected: Finding, defines: Defines = {}): Variant =>
  variant(`${defines === RIVALS ? 'rivals ' : ''}without ${guard}`, expected, { ...defines, [`NO_${guard}`]: 1 });

export const RANGE_LOCK_VARIANTS: readonly Variant[] = [
  {
    ...variant('with writes, a move and expiry', 'quiet', { ...WRITES, ...MOVE, ...EXPIRY }),
    small: false,
    quick: false,
  },
  variant('with writes', 'quiet', WRITES),
  variant('with a move', 'quiet', MOVE),
  variant('with expiry', 'quiet', EXPIRY),
  variant('rivals', 'quiet', RIVALS),
  without('WRITE_WAITS', 'PHANTOM', WRITES),
  without('KEY_WAITS', 'PHANTOM'),
  without('RANGE_WAITS', 'PHANTOM'),
  without('LOCK_BEFORE_READ', 'PHANTOM', WRITES),
  without('READ_BEFORE_RELEASE', 'PHANTOM', WRITES),
  without('HOLD_UNTIL_DECISION', 'PHANTOM', WRITES),
  // A redundant guard. If only an abort can release the lock before the read, the vote is never used.
  without('STILL_LOCKED', 'quiet', WRITES),
  without('FREEZE_BUSY', 'PHANTOM', { ...WRITES, ...MOVE }),
  without('COVERAGE', 'PHANTOM', MOVE),
  without('SECOND_VOTE', 'NO_INSTANT', EXPIRY),
  without('SAME_VOTE', 'NO_INSTANT', EXPIRY),
  without('KEY_WAITS', 'TWO_WINNERS', RIVALS),
  without('ORDER', 'DEADLOCK', RIVALS),
  without('WHOLE_PART', 'DEADLOCK', RIVALS),
];
