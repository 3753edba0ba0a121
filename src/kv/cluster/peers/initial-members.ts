/**
 * Fixes the incarnations of the initial members before any of them takes part in Raft.
 *
 * An initial member creates its controller replica from its configuration, and would do so again after losing its disk.
 * It therefore ignores all Raft messages until it has saved a list of incarnations that includes its own. Only the
 * first member by name draws up that list, and only if every other member reports having none. The others copy it from
 * any heartbeat. A wiped node is in no list, so it never votes or acknowledges, whatever its peers know.
 */
import type { EventSink, NodeId, PeerAddress, ReplicaHost } from '../../../raft/index.ts';
import { CONTROLLER_GROUP, controllerMembers, type NodeEntry } from '../../../shardctrl/index.ts';
import type { Heartbeat, NodeLiveness } from './node-liveness.ts';

const MISMATCH_HINT =
  'Use the same value on all nodes, then empty the data_dir of those that differed and restart them';

type Incarnations = Readonly<Record<NodeId, string>>;

interface InitialMembersOptions {
  readonly self: NodeEntry;
  /** `bootstrap.nodes`. Empty without that setting. */
  readonly addresses: ReadonlyMap<NodeId, string>;
  /** The peers that an earlier process has saved. */
  readonly savedPeers: ReadonlyMap<NodeId, PeerAddress>;
  /** The voters that the controller was, or would be, created with on this node. */
  readonly initialVoters: () => readonly NodeId[];
  readonly hasClusterId: () => boolean;
  /** Returns false if the peers could not be made durable. */
  readonly savePeers: (peers: ReadonlyMap<NodeId, PeerAddress>) => boolean;
  readonly host: Pick<ReplicaHost, 'get' | 'ignoreMessagesWhile'>;
  readonly liveness: Pick<NodeLiveness, 'lastHeartbeat' | 'sendHeartbeat'>;
  readonly event: EventSink;
}

export class InitialMembers {
  readonly #options: InitialMembersOptions;
  /** The initial members other than this node. */
  readonly #others: readonly NodeId[];
  #saved: ReadonlyMap<NodeId, PeerAddress>;
  #loggedProblem: string | null = null;

  constructor(options: InitialMembersOptions) {
    this.#options = options;
    this.#others = [...options.addresses.keys()].filter((id) => id !== options.self.id).sort();
    this.#saved = options.savedPeers;
    options.host.ignoreMessagesWhile(() => this.#isWaiting);
  }

  get #isWaiting(): boolean {
    return this.#saved.size === 0 && this.#others.length > 0 && !this.#options.hasClusterId();
  }

  /** The saved list, including this node. Undefined if there is none. */
  get incarnations(): Incarnations | undefined {
    const { self } = this.#options;
    const peers = [...this.#saved].flatMap(([id, { incarnation }]) =>
      incarnation === null ? [] : [[id, incarnation]],
    );
    return peers.length === 0 ? undefined : Object.fromEntries([...peers, [self.id, self.incarnation]]);
  }

  onHeartbeat({ incarnations, clusterId }: Heartbeat): void {
    if (!this.#isWaiting) return;
    const { self } = this.#options;
    if (incarnations === undefined) this.#drawUp();
    else if (incarnations[self.id] === self.incarnation) this.#adopt(incarnations);
    else if (clusterId === null && self.id in incarnations) {
      const advice = `If the others do not become ready, empty every data_dir; otherwise replace ${self.id}`;
      this.#report(`${self.id} has lost its data_dir while the cluster was being created. ${advice}`, null);
    }
  }

  #drawUp(): void {
    const { self, addresses, liveness } = this.#options;
    const heartbeats = this.#others.flatMap((id) => liveness.lastHeartbeat(id) ?? []);
    const fresh = heartbeats.filter(({ clusterId, incarnations }) => clusterId === null && incarnations === undefined);
    if (fresh.length < this.#others.length) return;
    const voters = controllerMembers(addresses.keys()).map(({ node }) => node);
    if (this.#hasVoterMismatch(voters, heartbeats) || voters[0] !== self.id) return;
    if (!this.#adopt(Object.fromEntries(heartbeats.map(({ node }) => [node.id, node.incarnation])))) return;
    this.#options.host.get(CONTROLLER_GROUP)?.campaignAsPreferredLeader();
  }

  /** Returns false if the disk is full. The next heartbeat then causes another attempt. */
  #adopt(incarnations: Incarnations): boolean {
    const { addresses, savePeers, liveness } = this.#options;
    const peerOf = (id: NodeId): PeerAddress => ({
      address: addresses.get(id)!,
      incarnation: incarnations[id] ?? null,
    });
    const peers = new Map(this.#others.map((id) => [id, peerOf(id)]));
    if (!savePeers(peers)) return false;
    this.#saved = peers;
    for (const id of this.#others) liveness.sendHeartbeat(id);
    return true;
  }

  /**
   * Nodes with different voter sets count different majorities and could elect two leaders. Correcting a node's
   * configuration is not enough, because its log keeps the voters that it started with.
   */
  #hasVoterMismatch(voters: readonly NodeId[], heartbeats: readonly Heartbeat[]): boolean {
    const { self, initialVoters } = this.#options;
    const expected = voters.join(', ');
    const others = [{ node: self, initialVoters: initialVoters() }, ...heartbeats].flatMap(
      ({ node: { id }, initialVoters: actual }) => {
        // A non-voter may use `join` instead, but a voter that did so would never create its replica.
        const agrees = actual.join(', ') === expected || (actual.length === 0 && !voters.includes(id));
        return agrees ? [] : [`${id} has ${actual.length === 0 ? 'none' : actual.join(', ')}`];
      },
    );
    if (others.length === 0) return false;
    this.#report(
      `cannot create the cluster: nodes were started with different bootstrap.nodes. ${MISMATCH_HINT}`,
      `expected controller members ${expected}, but ${others.sort().join('; ')}`,
    );
    return true;
  }

  #report(text: string, reason: string | null): void {
    if (this.#loggedProblem === (reason ?? text)) return;
    this.#loggedProblem = reason ?? text;
    this.#options.event('error', text, reason === null ? {} : { reason });
  }
}
