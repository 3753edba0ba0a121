/**
 * Checks that a rejected proposal is never committed, since its caller may retry it. Also checks that no proposal is
 * left pending after its index is applied or its replica stops.
 */
import type { GroupId, ProposalRejection, ProposalWaiter } from '../../../../src/raft/index.js';
import { PendingProposals } from '../../../../src/raft/runtime/apply/pending-proposals.js';
import { Replica } from '../../../../src/raft/runtime/replica.js';
import { before, standIn, withStandIns } from '../../common/spy.js';
import { type ClusterState, type Invariant, isWhole, nameOf } from '../invariant.js';

interface Place {
  readonly group: GroupId;
  readonly index: number;
  readonly term: number;
}

/** Returns the term of the committed entry at this index, if any. */
export type TermAt = (group: GroupId, index: number) => number | undefined;

export class RefusedForGood implements Invariant {
  readonly name = 'proposals are resolved';
  readonly #onRefusal: (replica: Replica, reason: ProposalRejection) => void;
  /** Pending proposals, with their log position once appended. */
  readonly #open = new Map<ProposalWaiter, { readonly replica: Replica; place: Place | null }>();
  readonly #refused: Place[] = [];
  /** Replicas stopped since the previous check. */
  readonly #stopped: Replica[] = [];

  constructor(onRefusal: (replica: Replica, reason: ProposalRejection) => void) {
    this.#onRefusal = onRefusal;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withStandIns(run, [
      standIn(
        Replica.prototype,
        'propose',
        (propose) =>
          function (this: Replica, data, waiter) {
            propose.call(this, data, self.#listener(this, waiter));
          },
      ),
      before(Replica.prototype, 'stop', function () {
        self.#stopped.push(this);
      }),
      standIn(
        PendingProposals.prototype,
        'add',
        (add) =>
          function (this: PendingProposals, index, term, waiter) {
            const open = self.#open.get(waiter);
            if (open !== undefined) open.place = { group: open.replica.group, index, term };
            add.call(this, index, term, waiter);
          },
      ),
    ]);
  }

  #listener(replica: Replica, waiter: ProposalWaiter): ProposalWaiter {
    const listener: ProposalWaiter = {
      applied: (result, index) => {
        this.#open.delete(listener);
        waiter.applied(result, index);
      },
      rejected: (reason) => {
        const place = this.#open.get(listener)?.place ?? null;
        this.#open.delete(listener);
        if (place !== null) this.#refused.push(place);
        this.#onRefusal(replica, reason);
        waiter.rejected(reason);
      },
      unknown: () => {
        this.#open.delete(listener);
        waiter.unknown();
      },
    };
    this.#open.set(listener, { replica, place: null });
    return listener;
  }

  check({ replicas }: ClusterState): string | null {
    const owing = this.#stopped.splice(0).find(({ pendingProposals: unanswered }) => unanswered > 0);
    if (owing !== undefined)
      return `a replica of ${nameOf(owing.group)} stopped with ${owing.pendingProposals} requests pending`;
    for (const { replica, place } of this.#open.values()) {
      if (place === null || place.index > replica.applied || !isWhole(replica)) continue;
      const node = replicas.find((view) => view.replica === replica)?.node;
      if (node !== undefined)
        return `proposal ${place.index} of ${nameOf(place.group)} is pending on ${node}, applied ${replica.applied}`;
    }
    return null;
  }

  /** Called at the end of a run. Returns the violation, or null. */
  fault(termAt: TermAt): string | null {
    const wrong = this.#refused.find(({ group, index, term }) => termAt(group, index) === term);
    return wrong === undefined
      ? null
      : `entry ${wrong.index} of ${nameOf(wrong.group)}, of term ${wrong.term}, is committed but was rejected`;
  }
}
