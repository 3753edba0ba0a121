/**
 * Observes a node, and serves the cluster's statistics and events by asking every reachable node for its own. Nothing
 * here is replicated, so it keeps working without a quorum.
 */
import * as z from 'zod';
import { type DiskSpace, DurationHistogram, type GroupId, type LogStorage, type NodeId } from '../../../raft/index.ts';
import { CONTROLLER_GROUP } from '../../../shardctrl/index.ts';
import {
  event,
  eventLevel,
  monitoringRoutes,
  type NodeStats,
  type WorkerStats,
  workerStats,
} from '../../api/admin/monitoring.ts';
import type { ClientLatencyView, EventsView, EventView, InputOf, StatsView } from '../../api/index.ts';
import { RATE_WINDOW_S } from '../../api/limits/cluster-limits.ts';
import type { DiskSpaceGuard } from '../../cluster/capacity/disk-space-guard.ts';
import { gather } from '../../cluster/rpc/gather.ts';
import type { Rpc } from '../../cluster/rpc/rpc.ts';
import { defineMethod, Method, type RpcMethod } from '../../cluster/rpc/typed-rpc.ts';
import { stateBytesOf } from '../../maintenance/compaction/compactor.ts';
import { ControllerObserver, type ControllerObserverOptions } from './controller-observer.ts';
import { mergeEvents } from './event-log.ts';
import { HealthObserver, type HealthObserverOptions } from './health-observer.ts';
import { nodeLatencySchema, PlanLatency, type PlanPeriod, planPeriodSchema, sumLatencies } from './plan-latency.ts';
import { RequestCounters } from './request-counters.ts';
import type { ResourceUse } from './resource-meter.ts';
import { isKeyRequest, type OperationCounts, totalTraffic, trafficSchema } from './traffic.ts';
import { INTERVAL_MS, TrafficHistory } from './traffic-history.ts';
import { warnOnTwoReplicas } from './two-replica-warning.ts';

/** A node that takes longer is reported as missing. */
const GATHER_TIMEOUT_MS = 1_000;
/** The status of a running plan is polled, so a hung node must not hold it up. */
const PROGRESS_TIMEOUT_MS = 200;
/** From this duration on, a sync in progress is reported as the disk's latency. */
const HUNG_SYNC_MS = 1_000;

const statsMethod = defineMethod(
  Method.Stats,
  z.object({ first: z.int() }),
  z.object({ node: workerStats, intervals: z.array(z.tuple([z.int(), trafficSchema])) }),
);
const eventList: z.ZodType<readonly EventView[]> = z.array(event);
const eventsMethod = defineMethod(Method.Events, monitoringRoutes.events.query, eventList);
const latencyMethod = defineMethod(
  Method.PlanLatency,
  planPeriodSchema,
  nodeLatencySchema.extend({ node: z.string() }),
);

interface MonitorOptions extends HealthObserverOptions, ControllerObserverOptions {
  readonly rpc: Rpc;
  readonly log: LogStorage;
  readonly diskGuard: DiskSpaceGuard;
  readonly diskSpace: () => DiskSpace;
  readonly resourceUse: (() => ResourceUse) | undefined;
  readonly operations: () => OperationCounts;
  readonly recentEvents: () => readonly EventView[];
}

export class Monitor {
  readonly requests = new RequestCounters((operation, durationMs) => {
    if (isKeyRequest(operation)) this.#latency.record(durationMs);
  });
  /** How long slots were frozen in the cutovers that this node drove as the controller's leader. */
  readonly migrationPauses = new DurationHistogram();
  readonly health: HealthObserver;
  readonly #options: MonitorOptions;
  readonly #controller: ControllerObserver;
  readonly #latency: PlanLatency;
  readonly #history: TrafficHistory;

  constructor(options: MonitorOptions) {
    const { self, clock, clusterClock, rpc, operations, recentEvents } = options;
    this.#options = options;
    this.health = new HealthObserver(options);
    this.#latency = new PlanLatency(clusterClock);
    // The request tells every node when the plan started or ended, even if nobody asks for the plan's status.
    this.#controller = new ControllerObserver(options, (plan) => void this.clientLatency(plan));
    const total = () => totalTraffic(this.requests, operations());
    this.#history = new TrafficHistory({ self, clock, nowMs: () => clusterClock.unixMs(), total });
    rpc.serve(statsMethod, async ({ first }) => ({
      node: await this.#localStats(),
      intervals: this.#history.local(first),
    }));
    rpc.serve(latencyMethod, (plan) => ({ node: self, ...this.#latency.of(plan) }));
    rpc.serve(eventsMethod, ({ level, limit }) => {
      const levels = eventLevel.options.slice(eventLevel.options.indexOf(level));
      const matching = recentEvents().filter((recent) => levels.includes(recent.level));
      return matching.slice(-limit);
    });
  }

  start(): void {
    warnOnTwoReplicas(this.#options.self, this.#options.maps, this.#options.event);
    this.health.start();
    this.#controller.controllerChanged();
    this.#history.start();
  }

  close(): void {
    this.health.close();
    this.#history.close();
  }

  onReplicaChange(group: GroupId): void {
    this.health.observeLeader(group);
    if (group === CONTROLLER_GROUP) this.#controller.controllerChanged();
  }

  /** Returns the state of this node's file system. */
  disk(): Omit<NodeStats['disk'], 'data_bytes'> {
    const { self, diskSpace, diskGuard } = this.#options;
    const { totalBytes, freeBytes } = diskSpace();
    return { total_bytes: totalBytes, free_bytes: freeBytes, low: diskGuard.isNearlyFull(self) };
  }

  async #localStats(): Promise<WorkerStats> {
    const { self, host, log, liveness, clusterClock, resourceUse } = this.#options;
    const states = await Promise.all(host.groups().map((group) => stateBytesOf(host, group)));
    const disk = { ...this.disk(), data_bytes: states.reduce((sum, bytes) => sum + bytes, log.stats().bytes) };
    const use = resourceUse?.();
    // A sync is measured when it completes, so a disk that hangs would otherwise look as fast as it was before.
    const waitMs = host.disk.waitMs('log');
    return {
      id: self,
      uptime_s: Math.floor(liveness.healthyForMs(self) / 1_000),
      ...use,
      ...(waitMs >= HUNG_SYNC_MS && { disk_sync: { mean_ms: waitMs, p99_ms: waitMs } }),
      clock_offset_ms: clusterClock.wallErrorMs() ?? 0,
      disk,
    };
  }

  /** Returns the cluster's statistics of the last `seconds`. */
  async stats(seconds: number, timeoutMs: number): Promise<StatsView> {
    const { first, length } = this.#history.window(seconds);
    const { replies, missing } = await this.#gather(statsMethod, { first }, timeoutMs);
    for (const { node, intervals } of replies) {
      // The local history may have advanced meanwhile.
      if (node.id === this.#options.self) continue;
      for (const [interval, traffic] of intervals) this.#history.set(node.id, interval, traffic);
    }
    return {
      interval_ms: INTERVAL_MS,
      rate_window_s: RATE_WINDOW_S,
      samples: Array.from({ length }, (_, i) => this.#history.sample(first + i)),
      nodes: replies.map(({ node }) => node),
      missing_nodes: missing,
    };
  }

  /** Returns the cluster's latest events. */
  async events(query: InputOf<typeof monitoringRoutes.events>, timeoutMs: number): Promise<EventsView> {
    const { replies, missing } = await this.#gather(eventsMethod, query, timeoutMs);
    return { events: mergeEvents(replies.flat()).slice(0, query.limit), missing_nodes: missing };
  }

  /** Returns the latency of the cluster's clients before and during a plan, or undefined if no node has a record. */
  async clientLatency({ id, createdMs, endedMs }: PlanPeriod): Promise<ClientLatencyView | undefined> {
    const timeoutMs = endedMs === null ? PROGRESS_TIMEOUT_MS : GATHER_TIMEOUT_MS;
    const { replies, missing } = await this.#gather(latencyMethod, { id, createdMs, endedMs }, timeoutMs);
    return sumLatencies(replies, missing);
  }

  async #gather<Request, Response>(method: RpcMethod<Request, Response>, request: Request, timeoutMs: number) {
    const { self, maps, liveness, rpc } = this.#options;
    const nodes = [...new Set([...(maps.map?.nodes.map(({ id }) => id) ?? []), self])];
    const limitMs = Math.min(timeoutMs, GATHER_TIMEOUT_MS);
    const isUnreachable = (peer: NodeId): boolean => !liveness.isReachable(peer);
    const { replies, missing } = await gather(rpc, nodes, method, request, limitMs, isUnreachable);
    return { replies: [...replies.values()], missing };
  }
}
