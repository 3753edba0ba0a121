/**
 * Exchanges a heartbeat with every peer once a second and derives each peer's state: healthy, suspect or down.
 * Heartbeats also carry clock samples, the map epoch, controller hints and the identities needed for bootstrap.
 *
 * A node handles four heartbeats per peer and second. Neither the size of a heartbeat nor the work for it should grow with
 * the number of nodes, or the cost per node grows quadratically.
 */

import { crc32 } from 'node:zlib';
import * as z from 'zod';
import { type Clock, every, type GroupId, type NodeId, type Timer } from '../../../raft/index.ts';
import { nameOfWorker } from '../../../raft/transport/worker-id.ts';
import { nodeEntrySchema } from '../../../shardctrl/index.ts';
import { levelDbBuild, type ProblemCause, problemCause } from '../../api/admin/cluster.ts';
import { capacityReportSchema } from '../../config/resources/cluster-capacity.ts';
import type { Rpc } from '../rpc/rpc.ts';
import { defineMethod, type MessageOf, Method } from '../rpc/typed-rpc.ts';
import { type RateController, throttleReportSchema } from '../throttle/rate-controller.ts';
import { type ClusterClock, clockReportSchema } from '../time/cluster-clock.ts';
import { lossReportSchema } from './loss-reports.ts';
import { delayReportSchema } from './slow-node-detector.ts';

export const HEARTBEAT_INTERVAL_MS = 1_000;
const SUSPECT_AFTER_MS = 3_000;
const DOWN_AFTER_MS = 10_000;
/** A longer gap between ticks means that this process was paused. That time must not count against a peer. */
const MAX_DOWNTIME_PER_TICK_MS = 2 * HEARTBEAT_INTERVAL_MS;

/** A reason why a node is degraded; see node-health.ts. */
export interface Problem {
  /** The other causes do not affect replication, and have fields of their own in a heartbeat. */
  readonly cause: Exclude<ProblemCause, 'slow' | 'supervisor_stalled'>;
  /** Null if all of the node's replicas are affected. */
  readonly groups: readonly GroupId[] | null;
}

/** The build of LevelDB that a node uses, and whether `status` should warn about it. */
const levelDbReportSchema = z.object({ build: levelDbBuild, warns: z.boolean() });
export type LevelDbReport = z.infer<typeof levelDbReportSchema>;

/** Whether a node requires tokens, serves anyone, or serves nobody because only its cluster requires tokens. */
const authModeSchema = z.enum(['required', 'open', 'refusing']);
export type AuthMode = z.infer<typeof authModeSchema>;

/** A new field must stay optional: an outdated node is recognized by its heartbeat (see outdated-peers.ts). */
const heartbeatSchema = z.object({
  node: nodeEntrySchema,
  clocks: clockReportSchema,
  clusterId: z.string().nullable(),
  epoch: z.number(),
  controllerLeader: z.string().nullable(),
  /** The controller's members in the sender's map, for receivers with an older map or none. Empty for others. */
  controllers: z.array(z.object({ id: z.string(), peer: z.string() })).max(100),
  /** True if the sender wants to join the cluster. */
  joins: z.boolean(),
  /** The sender's initial controller voters. Empty if it does not bootstrap. */
  initialVoters: z.array(z.string()).max(100),
  /** The members' incarnations, as far as the sender has fixed them. Sent only if either side lacks the cluster id. */
  incarnations: z.record(z.string(), z.string()).optional(),
  /** The `workers` setting of the sender's node. Omitted if that is 1. */
  workers: z.int().min(1).optional(),
  /** From the first worker of an initial member, until the cluster exists: the other workers of its node. */
  siblings: z.array(nodeEntrySchema).optional(),
  /** The sender's process start time on its own clock. */
  startedMs: z.number(),
  /** The highest feature level of the sender's build, and the minimum level of its data directory. */
  supportedLevel: z.int().min(1),
  minLevel: z.int().min(1),
  /** Nodes that responded to the sender recently, to which it can relay requests. */
  reaches: z.array(z.string()),
  /** The checksum of the receiver's `reaches` as the sender has it. Omitted until the sender has a copy. */
  heldReaches: z.number().optional(),
  /** If true, `reaches` is left empty, because the receiver's `heldReaches` shows that it has the current list. */
  sameReaches: z.boolean().optional(),
  /** Where the sender is connected to nodes with a host name that the receiver does not reach. Omitted if empty. */
  ips: z.record(z.string(), z.string()).optional(),
  capacity: capacityReportSchema.optional(),
  /** True if the sender's disk is nearly full. A shard rejects new data if most of its members report this. */
  nearlyFull: z.boolean(),
  /** See `ServiceState`. Omitted if false. */
  servesClients: z.boolean().optional(),
  /** Omitted if there are none. */
  problems: z
    .array(
      z.object({ cause: problemCause.exclude(['slow', 'supervisor_stalled']), groups: z.array(z.int()).nullable() }),
    )
    .optional(),
  /** The sender's groups whose leader it does not know. Omitted if there are none. */
  leaderless: z.array(z.int()).optional(),
  delays: delayReportSchema.optional(),
  /** Present while the supervisor of the sender's node does not respond. */
  supervisorStalled: z.literal(true).optional(),
  /** Omitted if there is nothing to report. */
  losses: lossReportSchema.optional(),
  throttle: throttleReportSchema.optional(),
  /** Sent only with TLS. */
  certificateExpiresMs: z.number().optional(),
  levelDb: levelDbReportSchema.optional(),
  /** See `Authenticator.tokensLeftMs`. */
  tokensLeftMs: z.number().optional(),
  auth: authModeSchema.optional(),
  /** See `CommonSettings`. */
  settingsChecksum: z.number().optional(),
  settings: z.record(z.string(), z.string()).optional(),
  /** Present once the sender has been asked to stop. It may serve for a while longer. */
  stopping: z.literal(true).optional(),
  /** Present while the sender delays its stop until other members return. */
  waiting: z.literal(true).optional(),
});
/** Sent as both request and response. The property names are part of the peer protocol. */
export type Heartbeat = MessageOf<typeof heartbeatSchema>;
export type LocalStatus = Omit<Heartbeat, 'clocks' | 'reaches'>;

const NO_NODES: readonly NodeId[] = [];

type NodeState = 'healthy' | 'suspect' | 'down';

const reachOf = (nodes: readonly NodeId[]) => ({ nodes: new Set(nodes), checksum: crc32(nodes.join()) });
/** The peers that respond to a node. */
type Reach = ReturnType<typeof reachOf>;

interface PeerRecord {
  readonly heartbeat: Heartbeat;
  readonly reach: Reach;
  readonly receivedMs: number;
  readonly healthySinceWallMs: number;
  /** Monotonic. */
  readonly healthySinceMs: number;
  /** As `healthySinceMs`, but also reset by a restart that was too quick to make the peer suspect. */
  readonly runningSinceMs: number;
}

const heartbeatMethod = defineMethod<Heartbeat, Heartbeat>(Method.Hello, heartbeatSchema, heartbeatSchema);

interface NodeLivenessOptions {
  readonly clock: Clock;
  readonly clusterClock: ClusterClock;
  readonly rpc: Rpc;
  readonly rateController?: Pick<RateController, 'report' | 'onReport'>;
  readonly certificateExpiresMs?: (() => number | undefined) | undefined;
  readonly levelDb?: LevelDbReport | undefined;
  readonly failed: (error: unknown) => void;
}

/** Supplies outgoing heartbeats and consumes incoming ones. */
interface HeartbeatDelegate {
  readonly localStatus: (to: NodeId) => LocalStatus;
  readonly peers: () => readonly NodeId[];
  readonly isPeer: (node: NodeId) => boolean;
  readonly onHeartbeat: (heartbeat: Heartbeat) => void;
  /** Called instead of `onHeartbeat` if the sender is not a peer. */
  readonly onUnknownNode: (heartbeat: Heartbeat) => void;
}

export class NodeLiveness {
  readonly #options: NodeLivenessOptions;
  readonly #records = new Map<NodeId, PeerRecord>();
  /** Monotonic. */
  readonly #lastResponseMs = new Map<NodeId, number>();
  readonly #roundTripMs = new Map<NodeId, number>();
  /** Number of unanswered heartbeats per peer. */
  readonly #inflight = new Map<NodeId, number>();
  readonly #startedWallMs: number;
  /** Monotonic. */
  readonly #startedMs: number;
  #lastTickMs: number;
  /** Observed downtime of the peers that are currently down. */
  #downtimeMs = new Map<NodeId, number>();
  /** This node's reach, cached until the oldest response in it expires. */
  #reach: (Reach & { readonly untilMs: number }) | null = null;
  #delegate!: HeartbeatDelegate;
  #timer: Timer | null = null;
  #isStopping = false;
  #isWaiting = false;
  #closed = false;

  constructor(options: NodeLivenessOptions) {
    this.#options = options;
    this.#startedWallMs = options.clock.wallMs();
    this.#startedMs = options.clock.monotonicMs();
    this.#lastTickMs = this.#startedMs;
  }

  start(delegate: HeartbeatDelegate): void {
    this.#delegate = delegate;
    this.#options.rpc.serve(heartbeatMethod, (heartbeat, from) => {
      this.#receive(from, heartbeat, null);
      return this.#localHeartbeat(from);
    });
    this.#timer = every(this.#options.clock, HEARTBEAT_INTERVAL_MS, () => this.#tick());
    this.#tick();
  }

  #tick(): void {
    this.#accumulateDowntime();
    this.#options.clusterClock.tick();
    for (const peer of this.#delegate.peers()) this.sendHeartbeat(peer);
  }

  #accumulateDowntime(): void {
    const nowMs = this.#options.clock.monotonicMs();
    const elapsedMs = Math.min(nowMs - this.#lastTickMs, MAX_DOWNTIME_PER_TICK_MS);
    this.#lastTickMs = nowMs;
    const down = this.#delegate.peers().filter((peer) => this.state(peer) === 'down');
    const before = this.#downtimeMs;
    this.#downtimeMs = new Map(down.map((peer) => [peer, before.has(peer) ? before.get(peer)! + elapsedMs : 0]));
  }

  sendHeartbeat(peer: NodeId): void {
    this.probe(peer).catch(this.#options.failed);
  }

  /** Sends a heartbeat, and resolves to true if the peer responds to it. */
  probe(peer: NodeId): Promise<boolean> {
    const { clock, rpc } = this.#options;
    const sentMs = clock.monotonicMs();
    this.#inflight.set(peer, (this.#inflight.get(peer) ?? 0) + 1);
    return rpc.request(peer, heartbeatMethod, this.#localHeartbeat(peer), HEARTBEAT_INTERVAL_MS).then((result) => {
      this.#inflight.set(peer, this.#inflight.get(peer)! - 1);
      if (result.kind !== 'unsent') this.#roundTripMs.set(peer, clock.monotonicMs() - sentMs);
      if (result.kind !== 'reply') return false;
      if (!this.#reaches(peer)) this.#reach = null;
      this.#lastResponseMs.set(peer, clock.monotonicMs());
      this.#receive(peer, result.value, clock.monotonicMs() - sentMs);
      return true;
    });
  }

  /** Makes all further heartbeats announce that this node is stopping. */
  markStopping(): void {
    this.#isStopping = true;
  }

  /** True from when the node is asked to stop until it has started again. */
  isStopping(node: NodeId): boolean {
    return node === this.#options.rpc.self ? this.#isStopping : this.lastHeartbeat(node)?.stopping === true;
  }

  /** Sets whether heartbeats announce that this node delays its stop until other members return. */
  markWaiting(isWaiting: boolean): void {
    this.#isWaiting = isWaiting;
  }

  isWaiting(peer: NodeId): boolean {
    return this.lastHeartbeat(peer)?.waiting === true;
  }

  #localHeartbeat(to: NodeId): Heartbeat {
    const { certificateExpiresMs, levelDb } = this;
    const [reach, record] = [this.#localReach(), this.#records.get(to)];
    const sameReaches = record?.heartbeat.heldReaches === reach.checksum;
    return {
      ...this.#delegate.localStatus(to),
      ...(certificateExpiresMs !== undefined && { certificateExpiresMs }),
      ...(levelDb && { levelDb }),
      ...(this.#isStopping && { stopping: true }),
      ...(this.#isWaiting && { waiting: true }),
      clocks: this.#options.clusterClock.report(),
      throttle: this.#options.rateController?.report(),
      reaches: sameReaches ? NO_NODES : [...reach.nodes],
      heldReaches: record?.reach.checksum,
      sameReaches,
    };
  }

  #localReach(): Reach {
    if (this.#reach === null || this.#options.clock.monotonicMs() >= this.#reach.untilMs) {
      const nodes = [...this.#lastResponseMs.keys()].filter((node) => this.#reaches(node));
      const oldestMs = Math.min(...nodes.map((node) => this.#lastResponseMs.get(node)!));
      this.#reach = { ...reachOf(nodes), untilMs: oldestMs + SUSPECT_AFTER_MS };
    }
    return this.#reach;
  }

  /** `roundTripMs` is null for an incoming request, whose transit time is unknown. */
  #receive(from: NodeId, heartbeat: Heartbeat, roundTripMs: number | null): void {
    if (this.#closed || heartbeat.node.id !== from) return;
    // An unknown node must not influence liveness or the cluster clock.
    if (!this.#delegate.isPeer(from)) return this.#delegate.onUnknownNode(heartbeat);
    const { clock, clusterClock } = this.#options;
    const before = this.#records.get(from);
    const receivedMs = clock.monotonicMs();
    const { healthySinceWallMs, healthySinceMs } =
      before !== undefined && this.isHealthy(from)
        ? before
        : { healthySinceWallMs: clock.wallMs(), healthySinceMs: receivedMs };
    const isSameProcess = before?.heartbeat.startedMs === heartbeat.startedMs;
    const runningSinceMs = isSameProcess ? Math.max(before.runningSinceMs, healthySinceMs) : receivedMs;
    // If the sender is wrong about what this node holds, as after a restart, the next `heldReaches` corrects that.
    const reach = heartbeat.sameReaches && before ? before.reach : reachOf(heartbeat.reaches);
    this.#records.set(from, { heartbeat, reach, receivedMs, healthySinceWallMs, healthySinceMs, runningSinceMs });
    // Reset now: if this process pauses before the next tick, the node would appear to have been down throughout.
    for (const node of this.#downtimeMs.keys()) {
      if ((node === from || reach.nodes.has(node)) && this.state(node) !== 'down') this.#downtimeMs.delete(node);
    }
    if (heartbeat.startedMs !== before?.heartbeat.startedMs) clusterClock.dropSample(from);
    if (roundTripMs !== null) clusterClock.addSample(from, heartbeat.clocks, roundTripMs);
    // Sample a returning peer's clock immediately, since a leader may be waiting for it. Skip this while a heartbeat is
    // in flight, or two nodes on a link too slow for sampling would trigger each other forever.
    else if (!clusterClock.hasSample(from) && (this.#inflight.get(from) ?? 0) === 0) this.sendHeartbeat(from);
    if (heartbeat.throttle !== undefined) this.#options.rateController?.onReport(from, heartbeat.throttle);
    this.#delegate.onHeartbeat(heartbeat);
  }

  lastHeartbeat(node: NodeId): Heartbeat | null {
    return this.#records.get(node)?.heartbeat ?? null;
  }

  /** The nodes that respond to the peer, as of its last heartbeat. */
  reachedBy(peer: NodeId): ReadonlySet<NodeId> | undefined {
    return this.#records.get(peer)?.reach.nodes;
  }

  /** For each healthy peer, how long the last heartbeat took to get a response or to time out. */
  roundTripsMs(): [NodeId, number][] {
    return [...this.#roundTripMs].filter(([peer]) => this.isHealthy(peer));
  }

  get levelDb(): LevelDbReport | undefined {
    return this.#options.levelDb;
  }

  /** The wall time at which a certificate of this node expires. */
  get certificateExpiresMs(): number | undefined {
    return this.#options.certificateExpiresMs?.();
  }

  state(node: NodeId): NodeState {
    const record = this.#records.get(node);
    // After a restart, peers get the full timeout before they count as down.
    const age = this.#options.clock.monotonicMs() - (record?.receivedMs ?? this.#startedMs);
    if (record !== undefined && age < SUSPECT_AFTER_MS) return 'healthy';
    return age < DOWN_AFTER_MS || this.relaysTo(node).length > 0 ? 'suspect' : 'down';
  }

  /** The age of the node's last heartbeat. Infinity if there is none. */
  silentForMs(node: NodeId): number {
    return this.#options.clock.monotonicMs() - (this.#records.get(node)?.receivedMs ?? Number.NEGATIVE_INFINITY);
  }

  isHealthy(node: NodeId): boolean {
    return this.silentForMs(node) < SUSPECT_AFTER_MS;
  }

  /** True if the node has been unreachable for so long that callers should not wait for it. */
  isDown(node: NodeId): boolean {
    return node !== this.#options.rpc.self && this.state(node) === 'down';
  }

  /** Requires a response, because a link may be broken in only one direction. */
  #reaches(node: NodeId): boolean {
    const responseMs = this.#lastResponseMs.get(node) ?? Number.NEGATIVE_INFINITY;
    return this.#options.clock.monotonicMs() - responseMs < SUSPECT_AFTER_MS;
  }

  /** True for this node and for peers that respond, even through a relay. Just after startup, true for all peers. */
  responds(node: NodeId): boolean {
    const { rpc, clock } = this.#options;
    if (node === rpc.self || this.#reaches(node) || this.relaysTo(node).length > 0) return true;
    return clock.monotonicMs() - this.#startedMs < SUSPECT_AFTER_MS;
  }

  /** True if the node has no direct link to some node that others reach. */
  hasBrokenLink(node: NodeId): boolean {
    const peers = [...this.#records.keys()];
    if (node === this.#options.rpc.self) return peers.some((peer) => this.relaysTo(peer).length > 0);
    const reached = this.reachedBy(node);
    return !this.#reaches(node) || peers.some((peer) => peer !== node && this.#reaches(peer) && !reached?.has(peer));
  }

  /** True if either node reports recent responses from the other, or if this node has a current report from neither. */
  hasLink(a: NodeId, b: NodeId): boolean {
    const reaches = (from: NodeId, to: NodeId): boolean | undefined => {
      if (from === this.#options.rpc.self) return this.#reaches(to);
      return this.isHealthy(from) ? this.reachedBy(from)!.has(to) : undefined;
    };
    const forward = reaches(a, b);
    return forward === true || (reaches(b, a) ?? forward ?? true);
  }

  /** The opposite of `hasLink`, except that a node that has just started or returned gets time to connect. */
  isLinkDown(a: NodeId, b: NodeId): boolean {
    const sinceMs = (node: NodeId): number => this.#records.get(node)?.runningSinceMs ?? this.#startedMs;
    return (
      !this.hasLink(a, b) && this.#options.clock.monotonicMs() - Math.max(sinceMs(a), sinceMs(b)) >= SUSPECT_AFTER_MS
    );
  }

  /** Peers that can relay requests to `node`. Empty if it is reachable directly, or not at all. */
  relaysTo(node: NodeId): readonly NodeId[] {
    if (node === this.#options.rpc.self || this.#reaches(node)) return NO_NODES;
    return this.peersReaching(node);
  }

  /** Treats the direct link as broken until the node responds to a heartbeat again. */
  markLinkBroken(node: NodeId): void {
    this.#lastResponseMs.delete(node);
    this.#reach = null;
  }

  /** The reachable peers that report a direct link to `node`. */
  peersReaching(node: NodeId): readonly NodeId[] {
    return [...this.#records.keys()].filter((by) => this.reachedBy(by)!.has(node) && this.#reaches(by));
  }

  /** How long this process has observed the node to be down, excluding its own pauses. Null if the node is not down. */
  downForMs(node: NodeId): number | null {
    return this.state(node) === 'down' ? (this.#downtimeMs.get(node) ?? 0) : null;
  }

  /** True if the node has stopped responding, or never has. Unlike `isReachable`, it allows for a node that has just joined. */
  isMissing(node: NodeId): boolean {
    if (node === this.#options.rpc.self || this.isReachable(node)) return false;
    return this.#records.has(node) || (this.downForMs(node) ?? 0) > 0;
  }

  /** True if the node is healthy or reachable through a relay. */
  isReachable(node: NodeId): boolean {
    return this.isHealthy(node) || this.relaysTo(node).length > 0;
  }

  /** Returns text such as `n2 is down, n3 is suspect`, or an empty string if all nodes are healthy. */
  describeUnhealthy(nodes: readonly NodeId[]): string {
    const { self } = this.#options.rpc;
    const states = nodes.map((node) => ({ node, state: this.state(node) }));
    return states
      .filter(({ node, state }) => node !== self && state !== 'healthy')
      .map(({ node, state }) => `${this.nameOf(node)} is ${state}`)
      .join(', ');
  }

  /** Names a peer for operators: by its node, unless some other worker of that node differs in being healthy. */
  nameOf(peer: NodeId): string {
    const { self } = this.#options.rpc;
    const isUp = (id: NodeId): boolean => id === self || this.isHealthy(id);
    return nameOfWorker(peer, [self, ...this.#delegate.peers()], (other) => isUp(other) === isUp(peer));
  }

  /**
   * True if the peer has yet to send its clients away. A peer that has long not responded may never learn that it
   * should, whereas a few late responses only show that it is busy.
   */
  servesClients(peer: NodeId): boolean {
    const responseMs = this.#lastResponseMs.get(peer) ?? Number.NEGATIVE_INFINITY;
    return (
      this.#options.clock.monotonicMs() - responseMs < DOWN_AFTER_MS && this.lastHeartbeat(peer)?.servesClients === true
    );
  }

  /** How long a healthy peer has been healthy. For this node, its uptime. */
  healthyForMs(node: NodeId): number {
    return this.#options.clock.monotonicMs() - (this.#records.get(node)?.healthySinceMs ?? this.#startedMs);
  }

  /** Unix time at which the node became healthy or, if it is not healthy, of its last heartbeat. */
  stateSinceMs(node: NodeId): number {
    const record = this.#records.get(node);
    if (record === undefined) return this.#startedWallMs;
    if (this.state(node) === 'healthy') return record.healthySinceWallMs;
    const age = this.#options.clock.monotonicMs() - record.receivedMs;
    return this.#options.clock.wallMs() - age;
  }

  close(): void {
    this.#closed = true;
    this.#timer?.cancel();
  }
}
