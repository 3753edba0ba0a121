/**
 * A workload runs clients and records what they observe. Its checks see only that history, so `quorate chaos check` can
 * repeat them on a saved one.
 *
 * The simulator can run a workload too, if that needs only an `Environment` and a `QuorateClient`.
 */

import type { SeededRandom } from '../../../seeded-random.ts';
import type { HttpSend, QuorateClient } from '../../client/index.ts';
import type { HistoryRecorder, Operation } from '../checker/history.ts';
import type { Testbed } from '../testbed/testbed.ts';
import type { Call, CheckEnvironment, Checker, Environment } from './calls.ts';

/** What the harness provides to a workload. */
export interface WorkloadContext extends Environment {
  readonly name: string;
  /** Includes the hosts on which a node may start later. */
  readonly endpoints: readonly string[];
  /** The endpoints that now have a node, whether or not a fault has hit it. */
  currentEndpoints(): readonly string[];
  /** Returns the id of the node at an endpoint, or the endpoint if that is unknown. */
  nodeAt(endpoint: string): string;
  /** Null for an existing cluster. */
  readonly testbed: Testbed | null;
  /** A hash tag, with its braces, whose slot the aimed faults and many reshards move. */
  readonly movingTag: string;
  /** The value of `--keys`. */
  readonly keys: number;
  readonly random: SeededRandom;
  /** The transport of all clients. They share connections, because a TLS handshake costs more than many requests. */
  readonly send: HttpSend;
  /** Records operations on single keys. All other calls go to `log`. */
  readonly history: HistoryRecorder;
  /** Stops new operations. */
  readonly signal: AbortSignal;
}

/** Lets an aimed fault send requests to the node that it targets. They become part of a workload's history. */
export interface AimedRequests {
  /** Keys in many slots. The first has the moving tag. */
  readonly keys: readonly string[];
  /** Writes a new value to one of `keys`. Resolves to the shard that has acknowledged it, or to null. */
  write(endpoint: string, key: string, timeoutMs?: number): Promise<string | null>;
  /** Reads one of `keys` in every way that promises its latest value. */
  read(endpoint: string, key: string): Promise<unknown>;
  /** Commits a transaction across shards. Resolves to true if that was acknowledged. */
  commit(endpoint: string): Promise<boolean>;
  /** Overwrites or deletes a key with the moving tag. Calls must not overlap. */
  changeMovingKey(): Promise<unknown>;
  /** Lists many keys from the node's own replicas, which needs no other node. They may be outdated, but not garbled. */
  scanReplicas(endpoint: string): Promise<unknown>;
  /** Leaves an idempotency record in the slot of the moving tag, which a later repeat will need. */
  recordMovingRequest(): Promise<unknown>;
}

/** A client of the harness. */
export interface NamedClient extends QuorateClient {
  /** Identifies the client in the history. */
  readonly name: string;
  /** The client's position among those of its workload, from 0. */
  readonly index: number;
}

/** A workload that has been started. The harness or the simulator creates its clients, and decides when each takes a step. */
export interface WorkloadRun<Client extends QuorateClient = QuorateClient> {
  /**
   * Runs before the faults begin.
   * @param clients those that can fail over to another node; at least one
   */
  prepare?(clients: readonly Client[]): Promise<void>;
  /** Performs one operation. Several clients call it concurrently, each with its own random stream. */
  step(client: Client, random: SeededRandom): Promise<void>;
  /** Performs the final reads after recovery. Throws if the cluster does not serve them. */
  finish(client: Client): Promise<void>;
  /** Removes what deleting the workload's keys would leave behind, such as leases. */
  cleanUp?(client: Client): Promise<void>;
  close?(): void;
  readonly aimed?: Partial<AimedRequests>;
}

/** What the checks of a workload need to know about its run. */
export interface HistorySettings {
  readonly prefix: string;
  /** The value of `--limit`, which is raised on slow machines. */
  readonly limitMs: number;
}

export interface History extends HistorySettings {
  readonly operations: readonly Operation[];
  readonly calls: readonly Call[];
  /** True if the final reads have succeeded. */
  readonly isFinished: boolean;
}

/** A contradiction in a history. The first line of the message sums it up. */
export interface Anomaly {
  readonly message: string;
  /** The few operations that show it. */
  readonly evidence: readonly (Operation | Call)[];
  /** The history was too complex to decide, so this is not known to be a violation. */
  readonly isUndecided?: boolean;
}

export interface Workload {
  readonly name: string;
  readonly description: string;
  /** True if it cannot run on an existing cluster. */
  readonly needsTestbed?: boolean;
  /** True if its invariant is not checked at all without the final reads. */
  readonly needsFinish?: boolean;
  /** True if its operations wait or fail on purpose, or take several requests. Latencies and error counts omit them. */
  readonly isUnmeasured?: boolean;
  /** How many clients the harness runs. The default is 3. */
  readonly clients?: number;
  start(context: WorkloadContext): WorkloadRun<NamedClient>;
  /** Checks the calls one by one. By default, only their error codes are checked. */
  checker?(env: CheckEnvironment & HistorySettings): Checker;
  /** Checks the operations on single keys. A workload has this if it records any. */
  check?(history: History): readonly Anomaly[];
}
