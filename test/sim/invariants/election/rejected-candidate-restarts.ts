/**
 * Checks that a candidate does not request votes again in a term in which it was rejected. That could prolong a split
 * vote forever (Raft dissertation, section 3.4).
 */
import { type Message, MessageType, type RaftCore, type Ready } from '../../../../src/raft/core/index.ts';
import type { CoreListener } from '../core-listener.ts';

interface Campaign {
  readonly term: number;
  /** Whether each voter's first response was a rejection. */
  readonly rejections: Map<number, boolean>;
  /** As of the previous Ready, because requests in the current one may predate the rejection. */
  rejected: boolean;
}

export class RejectedCandidateRestarts implements CoreListener {
  readonly #failed: (what: string) => void;
  readonly #campaigns = new WeakMap<RaftCore, Campaign>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  onMessage(core: RaftCore, message: Message): void {
    const { type, term, from } = message;
    if (type !== MessageType.VoteResponse || core.role !== 'candidate' || term !== core.term) return;
    if (this.#campaigns.get(core)?.term !== term)
      this.#campaigns.set(core, { term, rejections: new Map(), rejected: false });
    const { rejections } = this.#campaigns.get(core)!;
    if (!rejections.has(from)) rejections.set(from, message.reject);
  }

  onReady(core: RaftCore, { messages, messagesAfterAppend }: Ready): void {
    const campaign = core.role === 'candidate' ? this.#campaigns.get(core) : undefined;
    if (campaign?.term !== core.term) return;
    if (campaign.rejected && [...messages, ...messagesAfterAppend].some(({ type }) => type === MessageType.Vote))
      this.#failed(`rejected candidate: replica ${core.id} requested votes again in term ${core.term}`);
    campaign.rejected = [...campaign.rejections.values()].includes(true);
  }
}
