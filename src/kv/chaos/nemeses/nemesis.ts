/** A nemesis injects and heals one kind of fault. Register new ones in `registry.ts`. */

import type { SeededRandom } from '../../../seeded-random.ts';
import type { QuorateClient } from '../../client/index.ts';
import type { ClusterMonitor } from '../monitor/cluster-monitor.ts';
import type { Journal } from '../monitor/journal.ts';
import type { Plans } from '../monitor/plans.ts';
import type { Testbed } from '../testbed/testbed.ts';
import type { Pace } from '../workloads/pace.ts';
import type { AimedRequests } from '../workloads/workload.ts';

/** Something that not every machine or network mode can do. */
export type Capability = 'small disks' | 'ext4 disks' | 'fake clocks' | 'shaped links';

/** The changes that run in the background, alongside the faults. */
export type Background = 'reshard' | 'members';

/** What a fault on an existing cluster can use. */
export interface ClusterContext {
  readonly endpoints: readonly string[];
  readonly monitor: ClusterMonitor;
  readonly journal: Journal;
  readonly random: SeededRandom;
  /** Aborts when the run ends. A fault that waits for its moment then gives up. */
  readonly signal: AbortSignal;
}

export interface FaultContext extends ClusterContext {
  readonly testbed: Testbed;
  readonly plans: Plans;
  /** For requests that no history records. */
  readonly client: QuorateClient;
  /** The key prefix of the run. */
  readonly prefix: string;
  /** The value of `--limit`. */
  readonly limitMs: number;
  /** The names of the selected workloads. */
  readonly workloads: readonly string[];
  readonly pace: Pick<Pace, 'rush'>;
  readonly requests: AimedRequests;
  /** A key in the slot where the workloads keep their busiest keys. */
  readonly movingKey: string;
}

export interface Fault {
  /** Description, including the affected nodes. */
  readonly what: string;
  /** When the fault took effect, if `inject` first had to wait for its moment. */
  readonly beganMs?: number;
  /** How long the fault lasts after `inject` has returned. By default, a few seconds. */
  readonly holdMs?: number;
  /** True if every group keeps a majority. The fault then lasts until every shard has served in spite of it. */
  readonly isTolerated?: boolean;
  /** Undoes the fault where possible, without waiting for recovery. The driver has healed all links by then. */
  heal?(): Promise<void>;
  /** Runs after the recovery. Resolves when the fault's own requests and plans have ended. */
  settle?(): Promise<void>;
}

export interface Nemesis<Context = FaultContext> {
  /** `family` or `family:variant`. */
  readonly name: string;
  readonly description: string;
  readonly needs: readonly Capability[];
  /** True if it applies only to nodes with several workers. */
  readonly needsWorkers?: boolean;
  /** True if it prepares a particular moment, or sends requests of its own. The background changes pause for it. */
  readonly isAimed?: boolean;
  /** True if it opens each cycle of faults, so that even a short run has it. */
  readonly isFirst?: boolean;
  /** The workload through which it sends its requests, if it is useless without them. */
  readonly workload?: 'plain' | 'retries';
  /** Returns null if there is no eligible target now. */
  inject(context: Context): Promise<Fault | null>;
}

export const names = (ids: readonly string[]): string => ids.join(', ');

export async function healAll(faults: readonly Fault[]): Promise<void> {
  for (const fault of faults) await fault.heal?.();
}

const LEADER_FIRST = 0.7;

/** Shuffles `ids`, usually putting a leader first. */
export function drawVictims({ monitor, random }: ClusterContext, ids: readonly string[]): readonly string[] {
  const order = random.shuffle(ids);
  const leader = random.chance(LEADER_FIRST) ? order.find((id) => monitor.leaders.includes(id)) : undefined;
  return leader === undefined ? order : [leader, ...order.filter((id) => id !== leader)];
}
