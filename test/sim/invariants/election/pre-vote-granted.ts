/**
 * Checks that a pre-vote for a higher term with an up-to-date log is never rejected. This includes learners, which may
 * have been promoted without learning of it.
 */
import { type Message, MessageType, type RaftCore, type Ready } from '../../../../src/raft/core/index.js';
import type { CoreListener } from '../core-listener.js';
import { isUpToDate } from './election-restriction.js';

export class WorthyAreNotRefused implements CoreListener {
  readonly #failed: (what: string) => void;
  /** Candidates since the previous Ready that may legitimately be rejected. */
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
      this.#failed(`pre-vote granted: replica ${core.id} rejected eligible candidate ${refusal.to}`);
  }
}
