/**
 * Checks that a rejected proposal is never committed, since its caller may retry it. Also checks that no proposal is
 * left pending after its index is applied or its replica stops.
 */
import type { GroupId, ProposalRejection, ProposalWaiter } from '../../../../src/raft/index.ts';
import { PendingProposals } from '../../../../src/raft/runtime/apply/pending-proposals.ts';
import { Replica } from '../../../../src/raft/runtime/replica.ts';
import { beforeCall, spyOn, withSpies } from '../../common/spy.ts';
import { type ClusterState, groupName, hasUsableState, type Invariant } from '../invariant.ts';

interface LogPosition {
  readonly group: GroupId;
  readonly index: number;
  readonly term: number;
}

/** Returns the term of the committed entry at this index, if any. */
export type TermAt = (group: GroupId, index: number) => number | undefined;

export class RejectionIsFinal implements Invariant {
  readonly name = 'proposals are resolved';
  readonly #onRejection: (replica: Replica, reason: ProposalRejection) => void;
  /** Pending proposals, with their log position once appended. */
  readonly #pending = new Map<ProposalWaiter, { readonly replica: Replica; position: LogPosition | null }>();
  readonly #rejected: LogPosition[] = [];
  /** Replicas stopped since the previous check. */
  readonly #stopped: Replica[] = [];

  constructor(onRejection: (replica: Replica, reason: ProposalRejection) => void) {
    this.#onRejection = onRejection;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withSpies(run, [
      spyOn(
        Replica.prototype,
        'propose',
        (propose) =>
          function (this: Replica, data, waiter) {
            propose.call(this, data, self.#listener(this, waiter));
          },
      ),
      beforeCall(Replica.prototype, 'stop', function () {
        self.#stopped.push(this);
      }),
      spyOn(
        PendingProposals.prototype,
        'add',
        (add) =>
          function (this: PendingProposals, index, term, waiter) {
            const open = self.#pending.get(waiter);
            if (open !== undefined) open.position = { group: open.replica.group, index, term };
            add.call(this, index, term, waiter);
          },
      ),
    ]);
  }

  #listener(replica: Replica, waiter: ProposalWaiter): ProposalWaiter {
    const listener: ProposalWaiter = {
      applied: (result, index) => {
        this.#pending.delete(listener);
        waiter.applied(result, index);
      },
      rejected: (reason) => {
        const position = this.#pending.get(listener)?.position ?? null;
        this.#pending.delete(listener);
        if (position !== null) this.#rejected.push(position);
        this.#onRejection(replica, reason);
        waiter.rejected(reason);
      },
      unknown: () => {
        this.#pending.delete(listener);
        waiter.unknown();
      },
    };
    this.#pending.set(listener, { replica, position: null });
    return listener;
  }

  check({ replicas }: ClusterState): string | null {
    const stopped = this.#stopped.splice(0).find(({ pendingProposals }) => pendingProposals > 0);
    if (stopped !== undefined)
      return `a replica of ${groupName(stopped.group)} stopped with ${stopped.pendingProposals} requests pending`;
    for (const { replica, position } of this.#pending.values()) {
      if (position === null || position.index > replica.applied || !hasUsableState(replica)) continue;
      const node = replicas.find((view) => view.replica === replica)?.node;
      if (node !== undefined)
        return (
          `proposal ${position.index} of ${groupName(position.group)} ` +
          `is pending on ${node}, applied ${replica.applied}`
        );
    }
    return null;
  }

  /** Called at the end of a run. Returns the violation, or null. */
  finalCheck(termAt: TermAt): string | null {
    const violation = this.#rejected.find(({ group, index, term }) => termAt(group, index) === term);
    return violation === undefined
      ? null
      : `entry ${violation.index} of ${groupName(violation.group)}, ` +
          `of term ${violation.term}, is committed but was rejected`;
  }
}
