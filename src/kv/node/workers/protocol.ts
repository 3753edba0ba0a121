/** The calls between a node's supervisor and its workers. Both run the same build, so nothing here is a stable format. */
import type { ReadinessView } from '../../api/index.ts';
import type { NodeConfig } from '../../config/config.ts';
import type { LimitedUsage } from '../../server/admission/sibling-usage.ts';
import type { MetricReadings } from '../../telemetry/telemetry.ts';

/** What a worker gets at its start. It never reads the configuration file, which may have changed since the node started. */
export interface Assignment {
  readonly config: NodeConfig;
  /** The node's `workers` setting. A worker with a higher number is being drained. */
  readonly workers: number;
  /** The worker gets this fraction of the node's memory: 1/3 for 3. */
  readonly memoryDivisor: number;
  readonly directive: Directive;
}

export interface Directive {
  /** Whether the worker is to listen on the ports for clients. */
  readonly accepts: boolean;
  /** True once the node has been asked to stop. It may serve for a while longer. */
  readonly isStopping: boolean;
}

export interface WorkerState {
  /** True if it passes `/readyz?serving`. */
  readonly isServing: boolean;
  readonly isListening: boolean;
  /** Null until the worker has a shard map that lists it. */
  readonly membership: Membership | null;
}

export interface Membership {
  /** The numbers of the node's workers in the map. */
  readonly workers: readonly number[];
  /** Why no worker may join, or null. */
  readonly obstacle: 'upgrade' | 'drain' | null;
}

export interface WorkerReadiness {
  readonly checks: ReadinessView['checks'];
  /** True if it was drained, and will soon be stopped. */
  readonly hasLeft: boolean;
}

/** One element for each worker that should be running. The response is null if it is not, or is too slow. */
export type Gathered<Response> = readonly (readonly [worker: number, response: Response | null])[];

/** What the supervisor calls in a worker. */
export interface WorkerCalls {
  direct(directive: Directive): void;
  /** @param isHealthCheck true if a load balancer has asked */
  readiness(isHealthCheck: boolean): WorkerReadiness | null;
  metrics(): Promise<MetricReadings | null>;
  /** What the other workers have used of the roles' limits. */
  addUsage(usage: LimitedUsage): void;
  /** Resolves to true once the whole node may stop, and to null if this worker cannot tell. */
  prepareStop(limitMs: number): Promise<true | null>;
  close(): void;
}

/** What a worker calls in the supervisor. */
export interface SupervisorCalls {
  hello(): Assignment;
  report(state: WorkerState): void;
  readiness(isHealthCheck: boolean): Promise<Gathered<WorkerReadiness>>;
  metrics(): Promise<Gathered<MetricReadings>>;
  shareUsage(usage: LimitedUsage): void;
  /** The worker is about to exit because of this error. */
  failed(error: string): void;
  ping(): void;
  /** The worker has received SIGINT or SIGTERM, possibly along with all other processes of the node. */
  signalled(): void;
}
