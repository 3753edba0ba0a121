/**
 * Tracks how many replicas each node can host. Limits change with every restart, so they travel in
 * heartbeats instead of the controller's log, and commands are checked before they are proposed.
 */
import * as z from 'zod';
import type { NodeId } from '../../../raft/index.ts';
import type { Capacity, ShardMap } from '../../../shardctrl/index.ts';
import { Budget, resourcesSchema } from './budget.ts';

/** Part of a heartbeat. */
export const capacityReportSchema = z.object({
  resources: resourcesSchema,
  /** Replicas of retired shards that are still open. The map does not list them. */
  retired: z.int().min(0),
});
export type CapacityReport = z.infer<typeof capacityReportSchema>;

export class ClusterCapacity {
  /** Returns a node's latest report. A node without one is assumed to have enough resources. */
  readonly reportOf: (node: NodeId) => CapacityReport | undefined;

  constructor(reportOf: ClusterCapacity['reportOf']) {
    this.reportOf = reportOf;
  }

  /** Combines the nodes' limits with a measurement of their disks. */
  with(map: ShardMap, disks: Capacity['disks']): Capacity {
    return {
      map,
      disks,
      maxReplicas: (node) => {
        const report = this.reportOf(node);
        return report === undefined ? Number.MAX_SAFE_INTEGER : new Budget(report.resources).replicas - report.retired;
      },
      describeExcess: (node, replicas) => {
        const { resources, retired } = this.reportOf(node)!;
        const total = replicas + retired;
        const temporary = retired === 0 ? '' : ` (${retired} of them retired, to be removed soon)`;
        return `${node} would host ${total} replicas${temporary}, but ${new Budget(resources).shortage(total)}`;
      },
    };
  }
}
