/**
 * Collects concurrent transactions into shared commits (Lu et al., "Epoch-based Commit and Replication in Distributed
 * OLTP Databases", VLDB 2021). A transaction starts at once if its queue is idle. Otherwise it joins the next commit.
 */
import type { Clock } from '../../../raft/index.js';
import { valueBytesOf } from '../../api/data/op-traits.js';
import { withTimeout } from '../../cluster/rpc/waiting.js';
import type { TxnPart } from '../../storage/store/index.js';
import type { CommitPlan } from './commit-plan.js';
import type { Member } from './shared-commit.js';

const MAX_MEMBERS = 128;
/** Limit on the weight of a commit: its comparisons and operations, plus the KiB of their keys and values. */
const MAX_WEIGHT = 1_024;
const MAX_MEMBER_WEIGHT = MAX_WEIGHT / 4;
/** An `attach` rewrites the list of a lease's keys, and often comes with a rewrite of a lock's queue. */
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

/** False for a wide or large transaction, which would delay the other members. */
export const mayShare = (txn: TxnPart): boolean => !txn.limitsStoredBytes && weightOf(txn) <= MAX_MEMBER_WEIGHT;

/** Settles all members, and never rejects. */
type Run = (plan: CommitPlan, members: readonly Member[]) => Promise<void>;

export class CommitQueues {
  readonly #clock: Clock;
  readonly #busyMs: () => number;
  readonly #run: Run;
  /** The waiting members of each queue that is not idle. */
  readonly #queues = new Map<string, Member[]>();

  /** @param busyMs returns the total time for which the event loop has been busy */
  constructor(clock: Clock, busyMs: () => number, run: Run) {
    this.#busyMs = busyMs;
    this.#clock = clock;
    this.#run = run;
  }

  /** Queues the member with those whose plan is equal. Returns false if that queue was idle. */
  add(plan: CommitPlan, member: Member): boolean {
    // A `Map` compares objects by identity, so it needs the plan's content as its key.
    const name = JSON.stringify(plan);
    if (this.#queues.get(name)?.push(member)) return true;
    const waiting = [member];
    this.#queues.set(name, waiting);
    void this.#drain(name, plan, waiting);
    return false;
  }

  async #drain(name: string, plan: CommitPlan, waiting: Member[]): Promise<void> {
    do {
      // Lets the requests and retries join that arrive in the same turn of the event loop.
      await new Promise<void>((resolve) => this.#clock.soon(resolve));
      const commit = this.#run(plan, takeMembers(waiting));
      await (plan.contended.length > 0 ? commit : this.#delayNext(commit));
    } while (waiting.length > 0);
    this.#queues.delete(name);
  }

  /**
   * Without a busy key, sharing only saves CPU time. So the next commit waits long for this one only while the node is
   * busy. If this one is slow because of the network, waiting would just add latency.
   */
  async #delayNext(commit: Promise<void>): Promise<void> {
    for (let waitedMs = 0; waitedMs < DELAY.maxMs; waitedMs += DELAY.stepMs) {
      const busyMs = this.#busyMs();
      const isRunning = await withTimeout(this.#clock, commit, DELAY.stepMs, true);
      if (!isRunning || this.#busyMs() - busyMs < DELAY.minBusyShare * DELAY.stepMs) return;
    }
  }
}

/** Removes the oldest members that fit into one commit. */
function takeMembers(waiting: Member[]): Member[] {
  waiting.sort((a, b) => a.transaction.txn.startedMs - b.transaction.txn.startedMs);
  let weight = 0;
  const count = waiting.findIndex(({ transaction }, i) => {
    weight += weightOf(transaction.txn);
    return i === MAX_MEMBERS || (i > 0 && weight > MAX_WEIGHT);
  });
  return waiting.splice(0, count < 0 ? waiting.length : count);
}
