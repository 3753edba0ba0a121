/**
 * Judges whether this node can use a shard. Key requests, transactions, lists, watches, leases and Redis commands all
 * use this judgement, so they agree with each other. It has three levels. See docs/design/routing.md, "Lost shards".
 *
 *   suspect       The first sign of trouble, which may be wrong. Work that has a choice avoids the shard, or probes it.
 *   unreachable   This node reaches no majority of the members. The shard may still work beyond a partition, so
 *                 streams end and let their clients try another node.
 *   lost          The shard has had no leader for longer than an election takes. Once that is also longer than a
 *                 request's timeout, the request fails at once. Waiting would delay the requests for other shards that
 *                 share its connection or its batch.
 */
import type { GroupId, NodeId, Transport } from '../../../raft/index.ts';
import { countNodes, shardName } from '../../../shardctrl/index.ts';
import type { ApiError } from '../../api/index.ts';
import { formatDuration } from '../../api/text/duration.ts';
import { quotedKey } from '../../api/text/key-json.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';
import type { NodeHealth } from '../peers/node-health.ts';
import { HEARTBEAT_INTERVAL_MS, type NodeLiveness } from '../peers/node-liveness.ts';
import { shardMethods } from '../replica/shard-methods.ts';
import { gather } from '../rpc/gather.ts';
import { sharedRead } from '../rpc/shared-read.ts';
import { ShardProbes, type ShardProbesOptions } from './shard-probes.ts';
import { type StuckLock, StuckLocks, type StuckLocksOptions } from './stuck-locks.ts';

/**
 * A shard never counts as lost after a shorter outage, even for a request with a shorter timeout. Heartbeats take this
 * long to show that a node is down.
 */
const MIN_OUTAGE_MS = 3_000;
/** A reachable majority gets this many election timeouts to elect a leader, before its shard counts as lost. */
const ELECTION_TIMEOUTS = 8;
/** `NodeHealth` triggers a poll several times a second. A longer gap than this means that this process was paused. */
const MAX_POLL_GAP_MS = 2_000;
const PROBE_TIMEOUT_MS = 250;
/**
 * A shard is unreachable once no majority of its members has responded in this many consecutive polls. After a pause of
 * this process all peers seem silent, and these polls give them time to respond.
 */
const UNREACHABLE_POLLS = 4;
/**
 * A node that has just started takes up to this many polls to find that a shard is unreachable. Until then,
 * `isIsolated` assumes that any shard without a known leader is unreachable.
 */
const STARTING_POLLS = 20;

/** How an operator ends the outage of a lost shard. */
export const LOST_SHARD_REMEDY = "restart its nodes, or run 'quorate recover' if they cannot return";

interface ShardOutagesOptions extends ShardProbesOptions, StuckLocksOptions {
  readonly transport: Transport;
  readonly maps: ShardMapCache;
  readonly liveness: NodeLiveness;
  readonly health: NodeHealth;
  readonly electionTimeoutMs: number;
}

interface Outage {
  /** Monotonic. */
  readonly sinceMs: number;
  /** True if this node reaches a majority of the members, although they have no leader. */
  readonly hasMajority: boolean;
  /** Asks the reachable members for their leader, and ends the outage if there is one. */
  readonly probe: () => Promise<void>;
}

export class ShardOutages {
  readonly locks: StuckLocks;
  readonly #options: ShardOutagesOptions;
  readonly #probes: ShardProbes;
  readonly #outages = new Map<GroupId, Outage>();
  /**
   * The shards whose latest call or probe has timed out. Heartbeats do not show every such failure: a node whose disk
   * has stalled still sends them.
   */
  readonly #unresponsive = new Set<GroupId>();
  /** For each shard with a silent majority and no known leader, the number of consecutive polls that have seen that. */
  #silentPolls = new Map<GroupId, number>();
  #polls = 0;
  /**
   * The peers whose port is closed. Their process has exited, whereas a silent peer may be serving behind a partition.
   */
  readonly #exited = new Set<NodeId>();
  #polledMs = Number.NEGATIVE_INFINITY;
  /**
   * When this node's latest pause or isolation ended. No outage is dated earlier, because this node could not have
   * heard from its peers then.
   */
  #observingSinceMs = 0;

  constructor(options: ShardOutagesOptions) {
    this.#options = options;
    this.locks = new StuckLocks(options);
    this.#probes = new ShardProbes(options, (shard, hasResponded) => this.recordCall(shard, hasResponded));
    options.health.onPoll(() => this.#poll());
    options.transport.onPeer((peer, { kind }) => void this.#exited[kind === 'gone' ? 'add' : 'delete'](peer));
  }

  /** True if no outage is recorded. `check` then returns null, so callers need not compute its arguments. */
  get isEmpty(): boolean {
    return this.#outages.size === 0;
  }

  /** The shards whose outage is too long to be an election. */
  get lost(): GroupId[] {
    return [...this.#outages.keys()].filter((shard) => this.#isLost(shard));
  }

  /** How long the shard's recorded outage has lasted, or 0 if it has none. */
  durationMs(shard: GroupId): number {
    const outage = this.#outages.get(shard);
    return outage === undefined ? 0 : this.#options.clock.monotonicMs() - outage.sinceMs;
  }

  /** True if heartbeats or the local replica show that the shard has no leader now, if only during an election. */
  lacksLeader(shard: GroupId): boolean {
    const { host, health } = this.#options;
    return this.#outages.has(shard) || this.isUnreachable(shard) || (host.has(shard) && !health.knowsLeader(shard));
  }

  /** True at the first sign of an outage. It may be wrong, so use it only to avoid a shard or to probe it. */
  isSuspect(shard: GroupId): boolean {
    return this.#unresponsive.has(shard) || this.#hasExited(shard) || this.durationMs(shard) > MIN_OUTAGE_MS;
  }

  /** Records whether the shard's leader has responded to a call before its timeout. */
  recordCall(shard: GroupId, hasResponded: boolean): void {
    this.#unresponsive[hasResponded ? 'delete' : 'add'](shard);
  }

  /** Resolves to true if the shard has a leader that reaches a majority. Takes at most half a second. */
  responds(shard: GroupId): Promise<boolean> {
    return this.#probes.responds(shard);
  }

  /**
   * If the shard has an outage, probes the shard and ends the outage if it has a leader again. Heartbeats would show
   * that only a second or two later.
   */
  async refresh(shard: GroupId): Promise<void> {
    await this.#outages.get(shard)?.probe();
  }

  /** True if this node has reached no majority of the shard's members for some seconds, and knows no leader of it. */
  isUnreachable(shard: GroupId): boolean {
    return (this.#silentPolls.get(shard) ?? 0) >= UNREACHABLE_POLLS && this.#isMajoritySilent(shard);
  }

  get unreachable(): GroupId[] {
    return [...this.#silentPolls.keys()].filter((shard) => this.isUnreachable(shard));
  }

  /**
   * True if this node can serve no shard, and other nodes may be able to. A node that reaches a majority of the
   * cluster's nodes never counts as isolated. Otherwise the outage of a cluster's only shard would take every node out
   * of service.
   */
  get isIsolated(): boolean {
    const { rpc, maps, liveness, health } = this.#options;
    if (maps.map === null) return false;
    const { nodes, shards } = maps.map;
    const reached = nodes.filter(({ id }) => id === rpc.self || (liveness.responds(id) && liveness.isReachable(id)));
    if (2 * countNodes(reached) > countNodes(nodes)) return false;
    const isStarting = this.#polls < STARTING_POLLS;
    return !shards.some(({ id }) => health.knowsLeader(id) || !(isStarting || this.isUnreachable(id)));
  }

  /**
   * Checks whether a request should fail at once, because a shard that it needs has been lost for longer than
   * `timeoutMs`. Returns null if there is no such shard. Otherwise probes the shard, since heartbeats can be a second
   * old, and resolves to the request's error, or to null if the shard has a leader again.
   * @param shards the shards that own the request's keys
   * @param locks the stuck locks on those keys. The request also needs each lock's `home`, the shard that can end it.
   */
  check(shards: readonly GroupId[], locks: readonly StuckLock[], timeoutMs: number): Promise<ApiError | null> | null {
    const needed = new Set([...shards, ...locks.map(({ home }) => home)]);
    const overdue = [...needed].filter((shard) => this.#isLost(shard, timeoutMs));
    if (overdue.length === 0) return null;
    return Promise.all(overdue.map((shard) => this.refresh(shard))).then(() => this.errorOf(shards, locks, timeoutMs));
  }

  /** Like `check`, without the probe. */
  errorOf(shards: readonly GroupId[], locks: readonly StuckLock[], timeoutMs = 0): ApiError | null {
    const { maps, liveness } = this.#options;
    const lost = [...new Set(shards)].filter((shard) => this.#isLost(shard, timeoutMs)).sort((a, b) => a - b);
    const lock = lost.length > 0 ? undefined : locks.find(({ home }) => this.#isLost(home, timeoutMs));
    const id = lock?.home ?? lost[0];
    if (id === undefined) return null;
    const shard = shardName(id);
    const outageMs = Math.floor(this.durationMs(id));
    const members = liveness.describeUnhealthy(maps.membersOf(id));
    const outage = `for ${formatDuration(outageMs - (outageMs % 1_000))}${members && ` (${members})`}`;
    const fields = { code: 'no_leader', shard, epoch: maps.epoch, outageMs } as const;
    if (lock === undefined)
      return { ...fields, reason: 'shard_lost', detail: `no leader for ${lost.map(shardName).join(', ')} ${outage}` };
    const detail =
      `key ${quotedKey(lock.key)} on ${shardName(maps.ownerOf(lock.slot))} is locked by a transaction that only ` +
      `${shard} can decide, and ${shard} has had no leader ${outage}. The lock is released when ${shard} has a ` +
      `majority again: ${LOST_SHARD_REMEDY}`;
    return { ...fields, reason: 'key_locked', detail };
  }

  #isLost(shard: GroupId, timeoutMs = 0): boolean {
    const electionMs = this.#outages.get(shard)?.hasMajority ? ELECTION_TIMEOUTS * this.#options.electionTimeoutMs : 0;
    return this.durationMs(shard) > Math.max(timeoutMs, MIN_OUTAGE_MS, electionMs);
  }

  /** True if so many members have exited that the others are no majority. */
  #hasExited(shard: GroupId): boolean {
    if (this.#exited.size === 0) return false;
    const members = this.#options.maps.membersOf(shard);
    return 2 * members.filter((node) => this.#exited.has(node)).length >= members.length;
  }

  readonly #isReachable = (node: NodeId): boolean =>
    node === this.#options.rpc.self || this.#options.liveness.isReachable(node);

  #isMajoritySilent(shard: GroupId): boolean {
    const { health } = this.#options;
    return !health.knowsLeader(shard) && !health.reachesMajority(shard);
  }

  /** Counts polls instead of reading the clock, so that a pause of this process does not look like silent peers. */
  #countSilentPolls(): void {
    const { maps, liveness } = this.#options;
    this.#polls++;
    const allRespond = maps.map?.nodes.every(({ id }) => liveness.responds(id)) ?? true;
    const silent = allRespond ? [] : maps.map!.shards.filter(({ id }) => this.#isMajoritySilent(id));
    this.#silentPolls = new Map(silent.map(({ id }) => [id, (this.#silentPolls.get(id) ?? 0) + 1]));
  }

  #poll(): void {
    const { clock, maps } = this.#options;
    this.#countSilentPolls();
    const nowMs = clock.monotonicMs();
    const wasPaused = nowMs - this.#polledMs > MAX_POLL_GAP_MS;
    const { isIsolated } = this;
    this.#polledMs = nowMs;
    if (wasPaused || isIsolated) this.#observingSinceMs = nowMs;
    for (const shard of this.#outages.keys()) if (wasPaused || !maps.shard(shard)) this.#outages.delete(shard);
    for (const { id } of maps.map?.shards ?? []) this.#update(id, isIsolated);
    // An unresponsive shard stays suspect until a call to it succeeds, but callers avoid suspect shards. Probe it, or
    // it could remain suspect after it has recovered.
    for (const shard of this.#unresponsive) {
      if (!maps.shard(shard)) this.#unresponsive.delete(shard);
      else if (!this.#outages.has(shard) && !this.isUnreachable(shard)) void this.responds(shard);
    }
    void this.locks.poll(this.lost, () => maps.map!.nodes.map(({ id }) => id).filter(this.#isReachable));
  }

  #update(shard: GroupId, isIsolated: boolean): void {
    const { clock, maps, liveness, health } = this.#options;
    const members = maps.membersOf(shard);
    const mayHaveLeader = members.some((node) => this.#isReachable(node) && !health.isLeaderless(node, shard));
    // An isolated node records an outage only if the shard's members have exited. Otherwise the shard may be working on
    // the other side of a partition. Failing requests early would gain nothing either, because this node has no
    // requests for healthy shards that they could delay.
    if (mayHaveLeader || !maps.isActive(shard) || (isIsolated && !this.#hasExited(shard)))
      return void this.#outages.delete(shard);
    const silencesMs = members.filter((node) => !this.#isReachable(node)).map((node) => liveness.silentForMs(node));
    const hasMajority = 2 * silencesMs.length < members.length;
    if (this.#outages.get(shard)?.hasMajority === hasMajority) return;
    // A lost majority is noticed late, so the outage is backdated to when the last member to fall silent missed its
    // first heartbeat, by at most `MIN_OUTAGE_MS`. When a majority is reachable again, the outage starts over at 0, so
    // that requests wait for the election instead of failing at once.
    const elapsedMs = hasMajority ? 0 : Math.min(MIN_OUTAGE_MS, Math.min(...silencesMs) - HEARTBEAT_INTERVAL_MS);
    const sinceMs = Math.max(this.#observingSinceMs, clock.monotonicMs() - elapsedMs);
    this.#outages.set(shard, { sinceMs, hasMajority, probe: sharedRead(clock, 0, () => this.#probe(shard)) });
  }

  async #probe(shard: GroupId): Promise<void> {
    const { rpc, maps } = this.#options;
    const nodes = maps.replicasOf(shard).filter(this.#isReachable);
    const { replies } = await gather(rpc, nodes, shardMethods.ready, { kind: 'ready', shard }, PROBE_TIMEOUT_MS);
    const responses = [...replies.values()];
    if (responses.some(({ ok }) => ok)) this.recordCall(shard, true);
    if (responses.some((response) => response.ok || response.leader !== null)) this.#outages.delete(shard);
    else this.#update(shard, this.isIsolated);
  }
}
