/**
 * Tracks how long each shard has been without a leader, from the nodes' heartbeats. Once that is longer than a request's
 * timeout, the request fails at once. Waiting would delay the requests for other shards that share its connection or
 * its batch. See docs/design/routing.md, "Lost shards".
 */
import * as z from 'zod';
import type { Clock, GroupId, NodeId, ReplicaHost, Transport } from '../../../raft/index.js';
import { shardName } from '../../../shardctrl/index.js';
import type { ApiError } from '../../api/index.js';
import type { ShardMapCache } from '../map/shard-map-cache.js';
import type { NodeHealth } from '../peers/node-health.js';
import { HEARTBEAT_INTERVAL_MS, type NodeLiveness } from '../peers/node-liveness.js';
import type { Rpc } from '../rpc/rpc.js';
import { sharedRead } from '../rpc/shared-read.js';
import { defineMethod, Method } from '../rpc/typed-rpc.js';
import { shardMethods } from './shard-methods.js';
import { kvMachineOf, shardReplicas } from './state-access.js';

/** A shorter outage fails no request early, whatever its timeout. Heartbeats take this long to show that a node is lost. */
const MIN_OUTAGE_MS = 3_000;
/** A reachable majority gets this many election timeouts to elect a leader, before its shard counts as lost. */
const ELECTION_TIMEOUTS = 8;
/** A longer gap between two polls means that this process was paused. */
const MAX_POLL_GAP_MS = 2_000;
const PROBE_TIMEOUT_MS = 250;
const LOCK_POLL_MS = 2_000;
/** Limits the locked keys that one node reports. Requests for further ones wait until their timeout. */
const MAX_LOCKED_KEYS = 4_096;

/** Returns the keys that transactions of the `homes` have locked on the receiver's leaders, each with its home. */
const lockedKeysMethod = defineMethod(
  Method.LockedKeys,
  z.object({ homes: z.array(z.int()) }),
  z.array(z.tuple([z.string(), z.int()])),
);

interface ShardOutagesOptions {
  readonly clock: Clock;
  readonly transport: Transport;
  readonly rpc: Rpc;
  readonly host: ReplicaHost;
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
  readonly #options: ShardOutagesOptions;
  readonly #outages = new Map<GroupId, Outage>();
  /** The peers whose port is closed. Unlike a silent peer, they are not serving behind a partition. */
  readonly #exited = new Set<NodeId>();
  /** For each key that a lost shard's transaction has locked on another shard, the lost shard. */
  #lockedKeys = new Map<string, GroupId>();
  #locksPolledMs = Number.NEGATIVE_INFINITY;
  #polledMs = Number.NEGATIVE_INFINITY;
  /** The end of this node's latest pause or isolation. The silence of peers before then says nothing about them. */
  #observingSinceMs = 0;

  constructor(options: ShardOutagesOptions) {
    this.#options = options;
    options.health.onPoll(() => this.#poll());
    options.transport.onPeer((peer, { kind }) => void this.#exited[kind === 'gone' ? 'add' : 'delete'](peer));
    options.rpc.serve(lockedKeysMethod, ({ homes }) =>
      shardReplicas(options.host)
        .flatMap((replica) => (replica.isLeader ? kvMachineOf(replica).txns.allPrepared() : []))
        .filter(({ id }) => homes.includes(id.home))
        .flatMap(({ id, keys }) => keys.map(({ name }): [string, GroupId] => [name, id.home]))
        .slice(0, MAX_LOCKED_KEYS),
    );
  }

  /** True if every shard has a leader. Callers then need not work out the arguments of `check`. */
  get isEmpty(): boolean {
    return this.#outages.size === 0;
  }

  /** The shards whose outage is too long to be an election. */
  get lost(): GroupId[] {
    return [...this.#outages.keys()].filter((shard) => this.#isLost(shard));
  }

  /** How long the shard has been without a leader, or 0. */
  durationMs(shard: GroupId): number {
    const outage = this.#outages.get(shard);
    return outage === undefined ? 0 : this.#options.clock.monotonicMs() - outage.sinceMs;
  }

  /** True at the first sign of a lost majority. It may be wrong, so use it only to avoid a shard or to probe it. */
  isSuspect(shard: GroupId): boolean {
    return this.#hasExited(shard) || this.durationMs(shard) > MIN_OUTAGE_MS;
  }

  /** Resolves once a probe has shown whether the shard is back. Heartbeats show that only a second or two later. */
  async refresh(shard: GroupId): Promise<void> {
    await this.#outages.get(shard)?.probe();
  }

  /** Returns the lost shards whose transactions have locked any of these keys, which are given by `lockName`. */
  lockersOf(names: readonly string[]): GroupId[] {
    return names.flatMap((name) => this.#lockedKeys.get(name) ?? []);
  }

  /**
   * Returns null unless one of the shards has been lost for longer than `timeoutMs`. Heartbeats can be a second old, so
   * such a shard is probed first. The promise resolves to the request's error, or to null if the shard is back.
   */
  check(shards: readonly GroupId[], timeoutMs: number): Promise<ApiError | null> | null {
    const overdue = [...new Set(shards)].filter((shard) => this.#isLost(shard, timeoutMs));
    if (overdue.length === 0) return null;
    return Promise.all(overdue.map((shard) => this.#outages.get(shard)!.probe())).then(() => {
      const { maps, liveness } = this.#options;
      const lost = overdue.filter((shard) => this.#isLost(shard, timeoutMs)).sort((a, b) => a - b);
      if (lost.length === 0) return null;
      const members = liveness.describeUnhealthy(maps.membersOf(lost[0]!));
      const names = lost.map(shardName);
      const detail = `no leader for ${names.join(', ')} for longer than the timeout${members && ` (${members})`}`;
      return { code: 'no_leader', detail, shard: names[0]!, epoch: maps.epoch };
    });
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

  #poll(): void {
    const { clock, maps, health } = this.#options;
    const nowMs = clock.monotonicMs();
    const wasPaused = nowMs - this.#polledMs > MAX_POLL_GAP_MS;
    const { isIsolated } = health;
    this.#polledMs = nowMs;
    if (wasPaused || isIsolated) this.#observingSinceMs = nowMs;
    for (const shard of this.#outages.keys()) if (wasPaused || !maps.shard(shard)) this.#outages.delete(shard);
    for (const { id } of maps.map?.shards ?? []) this.#update(id, isIsolated);
    if (nowMs - this.#locksPolledMs >= LOCK_POLL_MS) void this.#pollLocks();
  }

  #update(shard: GroupId, isIsolated: boolean): void {
    const { clock, maps, liveness, health } = this.#options;
    const members = maps.membersOf(shard);
    const mayHaveLeader = members.some((node) => this.#isReachable(node) && !health.isLeaderless(node, shard));
    // The shard may be working on the other side of a partition, and an isolated node has no other requests to protect.
    if (mayHaveLeader || !maps.isActive(shard) || (isIsolated && !this.#hasExited(shard)))
      return void this.#outages.delete(shard);
    const silencesMs = members.filter((node) => !this.#isReachable(node)).map((node) => liveness.silentForMs(node));
    const hasMajority = 2 * silencesMs.length < members.length;
    if (this.#outages.get(shard)?.hasMajority === hasMajority) return;
    // A majority was lost when a heartbeat failed to arrive. When it returns the time starts over, so that requests wait
    // for the election.
    const elapsedMs = hasMajority ? 0 : Math.min(MIN_OUTAGE_MS, Math.min(...silencesMs) - HEARTBEAT_INTERVAL_MS);
    const sinceMs = Math.max(this.#observingSinceMs, clock.monotonicMs() - elapsedMs);
    this.#outages.set(shard, { sinceMs, hasMajority, probe: sharedRead(clock, 0, () => this.#probe(shard)) });
  }

  async #probe(shard: GroupId): Promise<void> {
    const { rpc, maps, health } = this.#options;
    const ask = (node: NodeId) => rpc.request(node, shardMethods.ready, { kind: 'ready', shard }, PROBE_TIMEOUT_MS);
    const results = await Promise.all(maps.replicasOf(shard).filter(this.#isReachable).map(ask));
    if (results.some((result) => result.kind === 'reply' && (result.value.ok || result.value.leader !== null)))
      this.#outages.delete(shard);
    else this.#update(shard, health.isIsolated);
  }

  /** Only a transaction's home can decide it, so the keys that a lost shard has locked stay locked until it returns. */
  async #pollLocks(): Promise<void> {
    const { clock, rpc, maps } = this.#options;
    const homes = this.lost;
    if (homes.length === 0) return this.#lockedKeys.clear();
    this.#locksPolledMs = clock.monotonicMs();
    const nodes = maps.map!.nodes.map(({ id }) => id).filter(this.#isReachable);
    // Releases up to 0.4.0 reject the method. Requests for the keys that they lead then wait until their timeout.
    const results = await Promise.all(
      nodes.map((node) => rpc.request(node, lockedKeysMethod, { homes }, LOCK_POLL_MS)),
    );
    this.#lockedKeys = new Map(results.flatMap((result) => (result.kind === 'reply' ? result.value : [])));
  }
}
