/** Checks that a leader received the votes of a quorum in its term (Raft dissertation, sections 3.4 and 4.3). */
import { type Message, MessageType, type RaftCore } from '../../../../src/raft/core/index.ts';
import { type CoreListener, isQuorum } from '../core-listener.ts';

interface Ballot {
  readonly term: number;
  readonly votes: Set<number>;
  won: boolean;
}

export class ElectedByQuorum implements CoreListener {
  readonly #failed: (what: string) => void;
  readonly #ballots = new WeakMap<RaftCore, Ballot>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  onMessage(core: RaftCore, message: Message): void {
    const { type, from, term } = message;
    if (type === MessageType.VoteResponse && !message.reject && term === core.term)
      this.#ballotOf(core).votes.add(from);
  }

  /** No replica campaigns with an unapplied change, so a leader's first Ready has the configuration that elected it. */
  onReady(core: RaftCore): void {
    if (core.role !== 'leader') return;
    const ballot = this.#ballotOf(core);
    ballot.won ||= isQuorum(core.conf, (id) => ballot.votes.has(id));
    if (!ballot.won)
      this.#failed(
        `elected by quorum: replica ${core.id} leads term ${core.term} ` +
          `with votes ${[...ballot.votes]} of ${JSON.stringify(core.conf)}`,
      );
  }

  #ballotOf(core: RaftCore): Ballot {
    const known = this.#ballots.get(core);
    if (known?.term === core.term) return known;
    const ballot = { term: core.term, votes: new Set([core.id]), won: false };
    this.#ballots.set(core, ballot);
    return ballot;
  }
}
