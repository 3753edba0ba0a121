/**
 * Whoever is told that his proposal was refused may make it again: so it must never be committed, whatever the leader that took it has
 * missed since (F50). And nobody waits for an entry that the replica has gone past: whatever he was told later would be a guess. Listens
 * to all proposals while a simulation runs.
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

/** Of the entry that is committed there; undefined: none is yet. */
export type TermAt = (group: GroupId, index: number) => number | undefined;

export class RefusedForGood implements Invariant {
  readonly name = 'proposals are answered in their turn';
  readonly #onRefusal: (replica: Replica, reason: ProposalRejection) => void;
  /** Those that are not answered yet; `place` once they are in the log. */
  readonly #open = new Map<ProposalWaiter, { readonly replica: Replica; place: Place | null }>();
  readonly #refused: Place[] = [];
  /** Since the last look. */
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
      return `a replica of ${nameOf(owing.group)} has stopped, and ${owing.pendingProposals} wait for it`;
    for (const { replica, place } of this.#open.values()) {
      if (place === null || place.index > replica.applied || !isWhole(replica)) continue;
      const node = replicas.find((view) => view.replica === replica)?.node;
      if (node !== undefined)
        return `somebody waits at ${node} for entry ${place.index} of ${nameOf(place.group)}, which has come to ${replica.applied}`;
    }
    return null;
  }

  /** At the end: what is wrong, or null. */
  fault(termAt: TermAt): string | null {
    const wrong = this.#refused.find(({ group, index, term }) => termAt(group, index) === term);
    return wrong === undefined
      ? null
      : `entry ${wrong.index} of ${nameOf(wrong.group)}, of term ${wrong.term}, is committed, and who proposed it was told that it was refused`;
  }
}
