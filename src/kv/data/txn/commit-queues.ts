/**
 * Collects concurrent transactions into shared commits (Lu et al., "Epoch-based Commit and Replication in Distributed
 * OLTP Databases", VLDB 2021). A shared commit runs several transactions, its *members*, in one two-phase commit.
 * Without sharing, a busy key would allow only one transaction in the time that a commit takes.
 *
 * There is one queue for each `CommitPlan`. A transaction starts at once if its queue is idle. Otherwise it waits, and
 * shares the queue's next commit with the other transactions that have arrived meanwhile.
 */

import type { Clock } from '../../../raft/index.ts';
import { limitsOf } from '../../api/data/growth-limits.ts';
import { valueBytesOf } from '../../api/data/op-traits.ts';
import { withTimeout } from '../../cluster/rpc/waiting.ts';
import { appendsOf, lockKeyOf, type TxnPart } from '../../storage/store/index.ts';
import type { CommitPlan } from './commit-plan.ts';
import type { Member } from './shared-commit.ts';

const MAX_MEMBERS = 128;
/**
 * Limit on the weight of a commit, which estimates how long a replica needs to apply it. Each comparison and operation
 * weighs 1, and so does each KiB of keys and values.
 */
const MAX_WEIGHT = 1_024;
const MAX_MEMBER_WEIGHT = MAX_WEIGHT / 4;
/**
 * An `attach` adds a key to a lease. It weighs more than other operations because it rewrites the lease's whole list of
 * keys, and often comes with a rewrite of the list of clients that wait for a lock.
 */
const ATTACH_WEIGHT = 32;
/** See `#delayNext`. */
const DELAY = { stepMs: 50, maxMs: 250, minBusyShare: 0.5 } as const;

function weightOf({ compare, success, failure }: TxnPart): number {
  let weight = 0;
  for (const test of compare) weight += 1 + (test.key.length + ('value' in test ? test.value.length : 0)) / 1024;
  for (const branch of [success, failure])
    for (const op of branch)
      weight += (op.kind === 'attach' ? ATTACH_WEIGHT : 1) + (op.key.length + valueBytesOf(op)) / 1024;
  return weight;
}

/**
 * False for a transaction that must commit alone because it would delay the other members: it is heavy, or its sender
 * has set `limitsStoredBytes`, which marks a transaction with many keys. A shared commit also locks no ranges, and
 * appends only on its home, so both branches must use the logs of one slot.
 */
export const mayShare = (txn: TxnPart): boolean =>
  !txn.limitsStoredBytes &&
  txn.ranges === undefined &&
  // The home evaluates members on copies of records, which do not show the sizes that growth limits depend on.
  !txn.success.some(limitsOf) &&
  !txn.failure.some(limitsOf) &&
  weightOf(txn) <= MAX_MEMBER_WEIGHT &&
  appendsOf(txn).every((op, _, [first]) => lockKeyOf(op).slot === lockKeyOf(first!).slot);

/** Runs one shared commit. It must give every member a result, and never reject. */
type Run = (plan: CommitPlan, members: readonly Member[]) => Promise<void>;

export class CommitQueues {
  readonly #clock: Clock;
  readonly #busyMs: () => number;
  readonly #run: Run;
  /** The waiting members for each plan. A queue is idle if it has no entry here; an empty list is not idle. */
  readonly #queues = new Map<string, Member[]>();

  /** @param busyMs returns the total time for which the event loop has been busy */
  constructor(clock: Clock, busyMs: () => number, run: Run) {
    this.#busyMs = busyMs;
    this.#clock = clock;
    this.#run = run;
  }

  /** Queues the member with those whose plan is equal. Returns true if it has to wait for an earlier commit. */
  add(plan: CommitPlan, member: Member): boolean {
    // A `Map` compares objects by identity, so it needs the plan's content as its key.
    const name = `${plan.home} ${plan.contended} ${plan.awaited} ${plan.isStuck} ${plan.isUrgent}`;
    if (this.#queues.get(name)?.push(member)) return true;
    const waiting = [member];
    this.#queues.set(name, waiting);
    void this.#drain(name, plan, waiting);
    return false;
  }

  /** Starts one commit after another until no member is waiting. */
  async #drain(name: string, plan: CommitPlan, waiting: Member[]): Promise<void> {
    do {
      // Requests and retries that arrive in the same turn of the event loop should share this commit, so wait for them.
      await new Promise<void>((resolve) => this.#clock.soon(resolve));
      const commit = this.#run(plan, takeMembers(waiting));
      // Commits that wait for busy keys run in turn. A second commit would only wait for the locks of the first.
      await (plan.contended.length > 0 ? commit : this.#delayNext(commit));
    } while (waiting.length > 0);
    this.#queues.delete(name);
  }

  /**
   * Resolves when the next commit of a queue without busy keys should start. Such commits can run concurrently, and
   * sharing them only saves CPU time. So the next commit waits up to `DELAY.stepMs` for the running commit, and longer
   * (up to `DELAY.maxMs`) only while the event loop is busy. If the running commit is slow because of the network,
   * waiting for it would just add latency.
   */
  async #delayNext(commit: Promise<void>): Promise<void> {
    for (let waitedMs = 0; waitedMs < DELAY.maxMs; waitedMs += DELAY.stepMs) {
      const busyMs = this.#busyMs();
      const isRunning = await withTimeout(this.#clock, commit, DELAY.stepMs, true);
      if (!isRunning || this.#busyMs() - busyMs < DELAY.minBusyShare * DELAY.stepMs) return;
    }
  }
}

/** Removes and returns the oldest members that fit into one commit, and always at least one. */
function takeMembers(waiting: Member[]): Member[] {
  waiting.sort((a, b) => a.transaction.txn.startedMs - b.transaction.txn.startedMs);
  let weight = 0;
  const count = waiting.findIndex(({ transaction }, i) => {
    weight += weightOf(transaction.txn);
    return i === MAX_MEMBERS || (i > 0 && weight > MAX_WEIGHT);
  });
  return waiting.splice(0, count < 0 ? waiting.length : count);
}
