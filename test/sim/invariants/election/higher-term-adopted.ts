/**
 * Checks that a replica adopts any higher term it sees (Raft dissertation, figure 3.1). Exceptions: vote requests may
 * be ignored (section 4.2.3), and a granted pre-vote carries a term that has not started (section 9.6).
 */
import { type Message, MessageType, type RaftCore } from '../../../../src/raft/core/index.ts';
import type { CoreListener } from '../core-listener.ts';

export class HigherTermAdopted implements CoreListener {
  readonly #failed: (what: string) => void;
  readonly #seenTerm = new WeakMap<RaftCore, number>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  onMessage(core: RaftCore, message: Message): void {
    const { type, term } = message;
    if (term <= core.term || type === MessageType.Vote || type === MessageType.PreVote) return;
    if (type !== MessageType.PreVoteResponse || message.reject) this.#seenTerm.set(core, term);
  }

  onReady(core: RaftCore): void {
    const seenTerm = this.#seenTerm.get(core) ?? 0;
    if (core.term < seenTerm)
      this.#failed(`higher term adopted: replica ${core.id} saw term ${seenTerm} but stayed in ${core.term}`);
  }
}
