/** A vote that was refused is lost for that term: a candidate who went on asking in it might keep a split vote up for ever (dissertation, section 3.4). */
import { type Message, MessageType, type RaftCore, type Ready } from '../../../../src/raft/core/index.js';
import type { CoreListener } from '../core-listener.js';

interface Campaign {
  readonly term: number;
  /** Who has refused, and who has not, by the first answer of each. */
  readonly refusals: Map<number, boolean>;
  /** As of the Ready before: what this one asks may be of before the refusal. */
  refused: boolean;
}

export class RefusedCandidates implements CoreListener {
  readonly #failed: (what: string) => void;
  readonly #campaigns = new WeakMap<RaftCore, Campaign>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  heard(core: RaftCore, { type, term, from, reject }: Message): void {
    if (type !== MessageType.VoteResponse || core.role !== 'candidate' || term !== core.term) return;
    if (this.#campaigns.get(core)?.term !== term)
      this.#campaigns.set(core, { term, refusals: new Map(), refused: false });
    const { refusals } = this.#campaigns.get(core)!;
    if (!refusals.has(from)) refusals.set(from, reject);
  }

  said(core: RaftCore, { messages, messagesAfterAppend }: Ready): void {
    const campaign = core.role === 'candidate' ? this.#campaigns.get(core) : undefined;
    if (campaign?.term !== core.term) return;
    if (campaign.refused && [...messages, ...messagesAfterAppend].some(({ type }) => type === MessageType.Vote))
      this.#failed(`refused candidates begin anew: replica ${core.id} asks again in term ${core.term}`);
    campaign.refused = [...campaign.refusals.values()].includes(true);
  }
}
