/** The variants of shared-commit.pml: the full model in each setting, and the model without each guard. */
import type { Finding, Variant } from './variants.ts';

const ANCHOR_MOVES = { MOVED: 0 };
const BUSY_KEY_MOVES = { MOVED: 1 };
const THREE_COMMITS = { THREE_COMMITS: 1 };

const variant = (name: string, expected: Finding, defines: Variant['defines'], small: boolean): Variant => ({
  name: `txn shared ${name}`,
  model: 'shared-commit.pml',
  search: 'dfs',
  defines,
  expected,
  small,
  quick: small,
});

const without = (guard: string, expected: Finding, setting = {}): Variant =>
  variant(`without ${guard}`, expected, { ...setting, [`NO_${guard}`]: 1 }, true);

export const SHARED_COMMIT_VARIANTS: readonly Variant[] = [
  variant('with no migration', 'quiet', {}, true),
  variant('while the anchor migrates', 'quiet', ANCHOR_MOVES, false),
  variant('while the busy key migrates', 'quiet', BUSY_KEY_MOVES, false),
  variant('beside three commits', 'quiet', THREE_COMMITS, false),
  // txn_lock
  without('NEW_ID', 'PARTIAL'),
  without('SERVED', 'FROZEN_LOCK', BUSY_KEY_MOVES),
  without('SAME_VOTE', 'PARTIAL'),
  without('INDEPENDENT', 'STALE'),
  without('LOCKED_MEMBERS', 'STALE'),
  without('OUTDATED', 'STALE'),
  without('UNLOCKED_READ', 'STALE'),
  without('LOCAL_FAILURE', 'STALE'),
  without('REFUTER_SERVES', 'STALE', BUSY_KEY_MOVES),
  // txn_commit
  without('SAME_TERM', 'PARTIAL'),
  without('IDEMPOTENCY', 'APPLIED_TWICE'),
  without('REPLAY_IN_COMMIT', 'APPLIED_TWICE'),
  without('HOME_SERVED', 'PARTIAL', ANCHOR_MOVES),
  without('HOME_UNLOCKED', 'TWO_RESULTS', THREE_COMMITS),
  without('ADMITTED', 'PARTIAL'),
  without('EARLIER_WRITES', 'STALE'),
  // txn_commit of a refuted member
  without('REFUTED_REPLAY', 'TWO_RESULTS'),
  without('REFUTED_RECORD', 'TWO_RESULTS'),
  without('REFUTED_FINAL', 'PARTIAL'),
  without('REFUTED_SERVED', 'TWO_RESULTS', ANCHOR_MOVES),
  without('REFUTED_UNLOCKED', 'TWO_RESULTS', THREE_COMMITS),
  // txn_resolve, txn_finish and txn_forget
  without('RUNNING', 'PARTIAL'),
  without('LOGGED_RESOLVE', 'PARTIAL'),
  without('PREPARE_INDEX', 'PARTIAL'),
  without('CHOSEN', 'PARTIAL'),
  without('ORDER', 'PARTIAL'),
  without('CONFIRM', 'PARTIAL'),
  // Migration
  without('FREEZE_BUSY', 'FROZEN_LOCK', BUSY_KEY_MOVES),
  without('RETIRE_WAIT', 'PARTIAL', ANCHOR_MOVES),
  without('TOMBSTONE', 'LEFTOVER', ANCHOR_MOVES),
];
