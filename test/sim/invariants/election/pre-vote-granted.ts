/**
 * Checks that a pre-vote for a higher term with an up-to-date log is never rejected. This includes learners, which may
 * have been promoted without learning of it.
 */
import { type Message, MessageType, type RaftCore, type Ready } from '../../../../src/raft/core/index.ts';
import type { CoreListener } from '../core-listener.ts';
import { isUpToDate } from './election-restriction.ts';

export class PreVoteGranted implements CoreListener {
  readonly #failed: (what: string) => void;
  /** Candidates since the previous Ready that may legitimately be rejected. */
  readonly #ineligible = new WeakMap<RaftCore, Set<number>>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  onMessage(core: RaftCore, request: Message): void {
    if (request.type !== MessageType.PreVote) return;
    const ineligible = this.#ineligible.get(core) ?? new Set();
    if (request.term <= core.term || !isUpToDate(core, request)) ineligible.add(request.from);
    this.#ineligible.set(core, ineligible);
  }

  onReady(core: RaftCore, { messages }: Ready): void {
    const ineligible = this.#ineligible.get(core);
    if (ineligible === undefined) return;
    this.#ineligible.delete(core);
    const rejection = messages.find(
      (sent) => sent.type === MessageType.PreVoteResponse && sent.reject && !ineligible.has(sent.to),
    );
    if (rejection !== undefined)
      this.#failed(`pre-vote granted: replica ${core.id} rejected eligible candidate ${rejection.to}`);
  }
}
