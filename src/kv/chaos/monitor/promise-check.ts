/**
 * The check `promises`: a replica that restarts must still hold the term, the vote and the entries that it has told its
 * peers it has stored. A replica that forgets them breaks a guarantee only in a rare election, which a run would miss.
 *
 * The promises are read from the Raft messages that a node sends, so nothing counts that was merely in its memory. What
 * a replica holds is read from the line that it logs at its start, before it has handled any message.
 */
import {
  Channel,
  DEFAULT_LIMITS,
  decodeMessages,
  FrameParser,
  type GroupId,
  type Message,
  MessageType,
  NO_REPLICA,
} from '../../../raft/index.ts';
import { groupLabel } from '../../../shardctrl/index.ts';
import type { LogLine } from '../testbed/node-logs.ts';
import type { Journal } from './journal.ts';

/** What one replica must keep. */
interface Promises {
  /** The latest term in which it has promised anything. */
  term: number;
  /** The replica that it has voted for in `term`, or `NO_REPLICA` if no vote was seen. */
  vote: number;
  /** The last entry that it has acknowledged in `term`. The leader of a later term may replace it. */
  acknowledged: number;
  /** True if that entry is known to be of `term`. */
  isOfTerm: boolean;
  /** The last entry that it has acknowledged and that is committed. No leader may replace it. */
  committed: number;
}

/** The promises of a node's replicas, by `nameOf`. */
type Ledger = Map<string, Promises>;

/** What the latest leader of a group has announced. */
interface Leadership {
  readonly term: number;
  commit: number;
  /** The first entry of `term`. */
  startIndex: number;
}

type Held = Required<Pick<LogLine, 'term' | 'vote' | 'last_index' | 'last_term'>>;

const NOTHING_HELD: Held = { term: 0, vote: NO_REPLICA, last_index: 0, last_term: 0 };

/** A rebuilt replica has a new id, and so none of the old one's promises. */
const nameOf = (group: string, replica: number): string => `replica ${replica} of ${group}`;

const voteText = (vote: number): string => (vote === NO_REPLICA ? 'no vote' : `a vote for replica ${vote}`);

/** Returns the promises that `held` breaks. */
function brokenPromises({ term, vote, acknowledged, isOfTerm, committed }: Promises, held: Held): string[] {
  const broken: string[] = [];
  if (held.term < term) broken.push(`term ${term}`);
  if (held.term <= term && vote !== NO_REPLICA && held.vote !== vote) broken.push(`${voteText(vote)} in term ${term}`);
  if (held.term <= term && (held.last_index < acknowledged || (isOfTerm && held.last_term < term)))
    broken.push(`the log up to entry ${acknowledged} in term ${term}`);
  else if (held.last_index < committed) broken.push(`the committed log up to entry ${committed}`);
  return broken;
}

export class PromiseCheck {
  /** The number of times that a replica was compared with its promises. */
  comparisons = 0;
  readonly #journal: Journal;
  /** By node, all promises so far. */
  readonly #ledgers = new Map<string, Ledger>();
  /** By node, the promises from before its latest start. */
  readonly #due = new Map<string, Ledger>();
  readonly #leaderships = new Map<GroupId, Leadership>();

  constructor(journal: Journal) {
    this.#journal = journal;
  }

  /** Returns the function that takes the bytes of one connection from `node`, after the handshake. */
  tap(node: string): (bytes: Buffer) => void {
    // Bytes can arrive long after their sender has died. They must not enter a ledger that was begun since.
    const ledger = this.#ledgers.getOrInsert(node, new Map());
    const parser = new FrameParser(DEFAULT_LIMITS.frameBytes, (channel, frame) => {
      if (channel === Channel.Raft) decodeMessages(frame, (group, message) => this.#sent(ledger, group, message));
    });
    return (bytes) => parser.push(bytes);
  }

  /**
   * Call it before a node starts again, once its earlier log lines have been passed to `check`.
   * @param isDamaged true if a fault has changed the node's files, which releases it from its promises
   */
  beforeRestart(node: string, isDamaged: boolean): void {
    if (isDamaged) this.#ledgers.delete(node);
    this.#due.set(node, structuredClone(this.#ledgers.get(node) ?? new Map()));
  }

  /** Compares a replica that has started with its promises. Ignores other lines. */
  check(line: LogLine): void {
    const { node, msg, group, replica } = line;
    const isCreated = msg === 'replica created';
    if (!isCreated && msg !== 'replica resumed') return;
    const name = nameOf(group!, replica!);
    const promises = this.#due.get(node)?.get(name);
    if (promises === undefined) return;
    this.comparisons++;
    const held = isCreated ? NOTHING_HELD : (line as Held);
    const broken = brokenPromises(promises, held);
    if (broken.length === 0) return;
    const found = isCreated
      ? 'was created again, empty'
      : `holds term ${held.term}, ${voteText(held.vote)}, and a log up to entry ${held.last_index} of term ${held.last_term}`;
    this.#journal.violation(
      'promises',
      `${name} on ${node} had promised ${broken.join(' and ')}; after a restart, it ${found}`,
    );
  }

  /** Rejections, pre-votes and responses to heartbeats promise nothing: they do not wait for a write. */
  #sent(ledger: Ledger, group: GroupId, message: Message): void {
    switch (message.type) {
      case MessageType.Vote:
        this.#promisesOf(ledger, group, message).vote = message.from;
        return;
      case MessageType.VoteResponse:
        if (!message.reject) this.#promisesOf(ledger, group, message).vote = message.to;
        return;
      case MessageType.Append:
      case MessageType.Heartbeat: {
        // A leader has voted for itself. It sends its entries before it has stored them, so they are not promised.
        this.#promisesOf(ledger, group, message).vote = message.from;
        const leadership = this.#leadershipOf(group, message.term);
        leadership.commit = Math.max(leadership.commit, message.commit);
        if (message.type === MessageType.Append && message.termStartIndex > 0)
          leadership.startIndex = message.termStartIndex;
        return;
      }
      case MessageType.AppendResponse: {
        // Index 0 only tells a deposed leader of a term that may not be stored yet.
        if (message.reject || message.matchIndex === 0) return;
        const promises = this.#promisesOf(ledger, group, message);
        const { commit, startIndex } = this.#leadershipOf(group, message.term);
        promises.acknowledged = Math.max(promises.acknowledged, message.matchIndex);
        promises.isOfTerm = promises.acknowledged >= startIndex;
        promises.committed = Math.max(promises.committed, Math.min(promises.acknowledged, commit));
        return;
      }
      default:
    }
  }

  /** Returns the sender's promises in the message's term. Those of an outdated term are not kept. */
  #promisesOf(ledger: Ledger, group: GroupId, { from, term }: Message): Promises {
    const name = nameOf(groupLabel(group), from);
    const known = ledger.get(name);
    if (known?.term === term) return known;
    const promises = { term, vote: NO_REPLICA, acknowledged: 0, isOfTerm: false, committed: known?.committed ?? 0 };
    if (term > (known?.term ?? 0)) ledger.set(name, promises);
    return promises;
  }

  #leadershipOf(group: GroupId, term: number): Leadership {
    const known = this.#leaderships.get(group);
    if (known?.term === term) return known;
    const leadership = { term, commit: 0, startIndex: Number.POSITIVE_INFINITY };
    if (term > (known?.term ?? 0)) this.#leaderships.set(group, leadership);
    return leadership;
  }
}
