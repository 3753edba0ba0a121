/**
 * Checks that no vote or pre-vote goes to a log less up to date than the voter's (Raft dissertation, section 3.6.1),
 * and that the hard state which is written before a vote names the candidate.
 */
import {
  isVoteResponse,
  type Message,
  MessageType,
  type RaftCore,
  type Ready,
  type VoteRequest,
} from '../../../../src/raft/core/index.ts';
import type { CoreListener } from '../core-listener.ts';

/** True if the candidate's log is at least as up to date as this core's. */
export function isUpToDate(core: RaftCore, request: VoteRequest): boolean {
  const lastTerm = core.termAt(core.lastIndex) ?? 0;
  return request.lastTerm > lastTerm || (request.lastTerm === lastTerm && request.lastIndex >= core.lastIndex);
}

export class ElectionRestriction implements CoreListener {
  readonly #failed: (what: string) => void;
  /** The candidates, with their terms, whose requests showed an up-to-date log. */
  readonly #eligible = new WeakMap<RaftCore, Set<string>>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  onMessage(core: RaftCore, request: Message): void {
    const { type, from, term } = request;
    if ((type !== MessageType.Vote && type !== MessageType.PreVote) || !isUpToDate(core, request)) return;
    this.#eligible.set(core, (this.#eligible.get(core) ?? new Set<string>()).add(`${from} ${term}`));
  }

  onReady(core: RaftCore, { messages, messagesAfterAppend, hardState }: Ready): void {
    for (const message of messages) this.#sends(core, message, hardState);
    for (const message of messagesAfterAppend) this.#sends(core, message, hardState);
  }

  #sends(core: RaftCore, message: Message, written: Ready['hardState']): void {
    if (!isVoteResponse(message) || message.reject) return;
    const { type, to, term } = message;
    if (!this.#eligible.get(core)?.has(`${to} ${term}`))
      this.#failed(`election restriction: replica ${core.id} voted for ${to} in term ${term}, whose log is behind`);
    if (type === MessageType.VoteResponse && written?.term === term && written.vote !== to)
      this.#failed(`replica ${core.id} voted for ${to} in term ${term}, but stored a vote for ${written.vote}`);
  }
}
