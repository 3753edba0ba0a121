/**
 * Decides whether the nodes have the resources for more replicas. Limits change with every restart, so they travel in
 * heartbeats instead of the controller's log, and commands are checked before they are proposed.
 */
import * as z from 'zod';
import type { GroupId, NodeId } from '../../../raft/index.js';
import {
  type ControllerCommand,
  type ControllerStateMachine,
  controllerCommandSchema,
  demandedReplicas,
  draftReshard,
  groupOf,
  hasReplicaOn,
  hostedReplicas,
  mapDuringReshard,
  nextShardId,
  type ShardMap,
} from '../../../shardctrl/index.js';
import { Budget, resourcesSchema } from './budget.js';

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

  /** Nodes that cannot take another replica. */
  fullNodes(map: ShardMap): NodeId[] {
    return [...hostedReplicas(map)].flatMap(([node, count]) => (count >= this.capacityOf(node) ? node : []));
  }

  /** Returns why the command does not fit, or null. Any other fault of the command is left to the state machine. */
  checkCommand(state: ControllerStateMachine, proposed: ControllerCommand): string | null {
    const map = state.map();
    if (map === null) return null;
    const command = controllerCommandSchema.safeParse(proposed).data;
    switch (command?.kind) {
      case 'reshard': {
        if (state.runningPlan() !== null) return null;
        const result = draftReshard(map, nextShardId(map, state.retired()), command);
        return result.ok ? this.checkChange(map, mapDuringReshard(map, result.draft, command.replicas)) : null;
      }
      case 'drain_node':
        return this.checkChange(map, { ...map, draining: [...map.draining, command.node] });
      case 'change_members':
        return this.#checkAdditions(map, command.group, command.add);
      default:
        return null;
    }
  }

  /** Returns why `after` does not fit, or null. Only growth counts, so that an overfull cluster can still shrink. */
  checkChange(before: ShardMap, after: ShardMap): string | null {
    const demand = (map: ShardMap) => demandedReplicas(map, (node) => this.capacityOf(node));
    const earlier = demand(before);
    return this.#checkCounts([...demand(after)].filter(([node, count]) => count > earlier.get(node)!));
  }

  #checkAdditions(map: ShardMap, group: GroupId, nodes: readonly NodeId[]): string | null {
    const members = groupOf(map, group);
    if (members === undefined) return null;
    const gaining = [...hostedReplicas(map)].filter(([node]) => nodes.includes(node) && !hasReplicaOn(members, node));
    return this.#checkCounts(gaining.map(([node, count]) => [node, count + 1]));
  }

  #checkCounts(counts: readonly (readonly [NodeId, number])[]): string | null {
    const [first, ...others] = counts.filter(([node, count]) => count > this.capacityOf(node));
    if (first === undefined) return null;
    const [node, count] = first;
    const { resources, retired } = this.reportOf(node)!;
    const total = count + retired;
    const temporary = retired === 0 ? '' : ` (${retired} of them retired, to be removed soon)`;
    const rest = others.length === 0 ? '' : ` (also over capacity: ${others.map(([other]) => other).join(', ')})`;
    const shortage = new Budget(resources).shortage(total);
    return `${node} would host ${total} replicas${temporary}, but ${shortage}, or add nodes${rest}`;
  }

  /** The number of replicas that the node can host. */
  capacityOf(node: NodeId): number {
    const report = this.reportOf(node);
    return report === undefined ? Number.MAX_SAFE_INTEGER : new Budget(report.resources).replicas - report.retired;
  }
}
