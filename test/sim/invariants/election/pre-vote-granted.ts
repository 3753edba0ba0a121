/**
 * Who asks about a later term with a log that is good enough is not refused, by a learner neither: that may have been promoted without knowing
 * it (F23). The group would be without a leader only for as long as it needs just that vote.
 */
import { type Message, MessageType, type RaftCore, type Ready } from '../../../../src/raft/core/index.js';
import type { CoreListener } from '../core-listener.js';
import { isUpToDate } from './election-restriction.js';

export class WorthyAreNotRefused implements CoreListener {
  readonly #failed: (what: string) => void;
  /** Who may be refused, of those who have asked since the Ready before. */
  readonly #unworthy = new WeakMap<RaftCore, Set<number>>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  heard(core: RaftCore, request: Message): void {
    if (request.type !== MessageType.PreVote) return;
    const unworthy = this.#unworthy.get(core) ?? new Set();
    if (request.term <= core.term || !isUpToDate(core, request)) unworthy.add(request.from);
    this.#unworthy.set(core, unworthy);
  }

  said(core: RaftCore, { messages }: Ready): void {
    const unworthy = this.#unworthy.get(core);
    if (unworthy === undefined) return;
    this.#unworthy.delete(core);
    const refusal = messages.find(
      ({ type, reject, to }) => type === MessageType.PreVoteResponse && reject && !unworthy.has(to),
    );
    if (refusal !== undefined)
      this.#failed(`the worthy are not refused: replica ${core.id} is against ${refusal.to} for no reason`);
  }
}
