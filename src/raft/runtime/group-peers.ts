/**
 * Sends a replica's messages to the nodes of its group's members, and adds the nonces to heartbeats that bound
 * follower staleness.
 */
import {
  type ConfState,
  type Heartbeat,
  type HeartbeatResponse,
  index,
  type Member,
  type Message,
  MessageType,
  NO_REPLICA,
  type NodeId,
  type RaftCore,
  type ReplicaId,
} from '../core/index.ts';
import type { ReplicaContext } from './context/replica-context.ts';
import { HeartbeatEchoes } from './read/heartbeat-echoes.ts';
import type { LeaderContact } from './read/leader-contact.ts';
import type { PauseDetector } from './read/pause-detector.ts';

/**
 * Commit bound sent by a leader that no quorum has confirmed for an election timeout. Another leader may have committed
 * more, and the core cannot tell because it does not tick during a process pause.
 */
export const UNKNOWN_BOUND = index(Number.MAX_SAFE_INTEGER);

export class GroupPeers {
  readonly #context: ReplicaContext;
  readonly #core: RaftCore;
  readonly #leaderContact: LeaderContact;
  readonly #pauseDetector: PauseDetector;
  readonly #echoes: HeartbeatEchoes;
  /** The latest nonce from each follower, to be echoed in the next heartbeat. */
  readonly #nonceOf = new Map<ReplicaId, number>();
  #nodeOf = new Map<ReplicaId, NodeId>();
  /** The configuration that `#nodeOf` was built from. */
  #conf: ConfState | null = null;
  /** The latest sender outside our configuration, such as a joining replica's leader before the first snapshot. */
  #unknownSender: Member | null = null;

  constructor(context: ReplicaContext, leaderContact: LeaderContact, pauseDetector: PauseDetector) {
    this.#context = context;
    this.#core = context.core;
    this.#leaderContact = leaderContact;
    this.#pauseDetector = pauseDetector;
    this.#echoes = new HeartbeatEchoes(context.environment.random);
  }

  /** All members, including this replica. */
  get members(): readonly Member[] {
    const conf = this.#core.conf;
    return [...conf.voters, ...conf.outgoing, ...conf.learners];
  }

  nodeOf(id: ReplicaId): NodeId | undefined {
    if (this.#conf !== this.#core.conf) {
      this.#conf = this.#core.conf;
      this.#nodeOf = new Map(this.members.map((member) => [member.id, member.node]));
      if (this.#nodeOf.has(this.#unknownSender?.id ?? NO_REPLICA)) this.#unknownSender = null;
      for (const id of this.#nonceOf.keys()) if (!this.#nodeOf.has(id)) this.#nonceOf.delete(id);
    }
    return this.#nodeOf.get(id) ?? (this.#unknownSender?.id === id ? this.#unknownSender.node : undefined);
  }

  /**
   * Records where an unknown sender lives. Returns false if `id` belongs to a node other than `from`. Senders outside
   * our configuration are accepted (dissertation section 4.1), or a replica that has missed a membership change could
   * never catch up from a leader that the change added.
   */
  acceptSender(id: ReplicaId, from: NodeId): boolean {
    const known = this.nodeOf(id);
    if (known === undefined) this.#unknownSender = { id, node: from };
    return known === undefined || known === from;
  }

  onHeartbeatResponse({ from, nonce }: HeartbeatResponse): void {
    this.#nonceOf.set(from, nonce);
  }

  /** Lower bound on when a heartbeat was sent, in `PauseDetector` time. Null if unknown. */
  heartbeatSentAfterMs({ echoedNonce }: Heartbeat): number | null {
    return this.#echoes.sentAtMs(echoedNonce);
  }

  sendAll(messages: readonly Message[]): void {
    const { environment, group } = this.#context;
    for (const message of messages) {
      const node = this.nodeOf(message.to);
      if (node !== undefined) environment.sendRaft(node, group, this.#annotate(message));
    }
  }

  #annotate(message: Message): Message {
    const { settings } = this.#context.environment;
    if (message.type === MessageType.HeartbeatResponse)
      return { ...message, nonce: this.#echoes.issue(this.#pauseDetector.nowMs()) };
    if (message.type !== MessageType.Heartbeat) return message;
    const confirmed = this.#leaderContact.ageMs() <= settings.electionTimeoutMs;
    const echoedNonce = this.#nonceOf.get(message.to) ?? 0;
    return { ...message, echoedNonce, commitBound: confirmed ? message.commitBound : UNKNOWN_BOUND };
  }
}
