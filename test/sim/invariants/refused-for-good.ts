/**
 * Whoever is told that his proposal was refused may make it again: so it must never be committed, whatever the leader that took it has
 * missed since (F50). Listens to all proposals while a simulation runs.
 */
import type { GroupId, ProposalWaiter } from '../../../src/raft/index.js';
import { PendingProposals } from '../../../src/raft/runtime/pending-proposals.js';
import { Replica } from '../../../src/raft/runtime/replica.js';
import { standIn, withStandIns } from '../stand-in.js';
import { nameOf } from './invariant.js';
import { overhearing } from './refusals.js';

interface Place {
  readonly group: GroupId;
  readonly index: number;
  readonly term: number;
}

/** Of the entry that is committed there; undefined: none is yet. */
export type TermAt = (group: GroupId, index: number) => number | undefined;

export class RefusedForGood {
  readonly #groups = new WeakMap<ProposalWaiter, GroupId>();
  readonly #places = new WeakMap<ProposalWaiter, Place>();
  readonly #refused: Place[] = [];

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withStandIns(run, [
      standIn(
        Replica.prototype,
        'propose',
        (propose) =>
          function (this: Replica, data, waiter) {
            const listener = self.#listener(waiter);
            self.#groups.set(listener, this.group);
            propose.call(this, data, listener);
          },
      ),
      standIn(
        PendingProposals.prototype,
        'add',
        (add) =>
          function (this: PendingProposals, index, term, waiter) {
            const group = self.#groups.get(waiter);
            if (group !== undefined) self.#places.set(waiter, { group, index, term });
            add.call(this, index, term, waiter);
          },
      ),
    ]);
  }

  #listener(waiter: ProposalWaiter): ProposalWaiter {
    const listener = overhearing(waiter, () => {
      const place = this.#places.get(listener);
      if (place !== undefined) this.#refused.push(place);
    });
    return listener;
  }

  /** At the end: what is wrong, or null. */
  fault(termAt: TermAt): string | null {
    const wrong = this.#refused.find(({ group, index, term }) => termAt(group, index) === term);
    return wrong === undefined
      ? null
      : `entry ${wrong.index} of ${nameOf(wrong.group)}, of term ${wrong.term}, is committed, and who proposed it was told that it was refused`;
  }
}
