/**
 * Rebuilds replicas on their own node: those that are corrupt, and those of a node that is being replaced. A node hosts
 * one replica per group, so one membership change removes the old replica and a second adds the new one.
 */

import type { GroupId, NodeId } from '../../raft/index.js';
import type { LeaderScope } from '../leader-scope.js';
import type { MemberProposal } from '../model/member-change.js';
import {
  activeNodes,
  groupName,
  groupOf,
  groupsOf,
  hasMajority,
  isMember,
  isReplacing,
  nodesOf,
  rebuildsOf,
  type ShardMap,
} from '../model/shard-map.js';
import type { CorruptReplica, MemberDriverOptions } from './member-context.js';
import { desiredSize, placeReplica, type RepairView } from './member-repair.js';
import { checkSurvivors } from './surviving-majority.js';

interface Removal {
  readonly group: GroupId;
  readonly node: NodeId;
  readonly cause: string;
}

export class InPlaceRebuilder {
  readonly #scope: LeaderScope;
  readonly #options: MemberDriverOptions;

  constructor(scope: LeaderScope, options: MemberDriverOptions) {
    this.#scope = scope;
    this.#options = options;
  }

  /** Ends finished rebuilds and starts new ones. Removing a replica copies no data, so all groups may do so at once. */
  async advance({ map, busy }: RepairView): Promise<void> {
    for (const { group, node, replica } of rebuildsOf(map)) {
      if (!busy.has(group) && !isVacant(map, group, node))
        await this.#scope.propose({ kind: 'end_rebuild', group, replica });
    }
    const removals = groupsOf(map).flatMap(([group]) =>
      busy.has(group) ? [] : this.#removals(map, group).slice(0, 1),
    );
    await Promise.all(removals.map((removal) => this.#start(map, removal)));
  }

  /** The change that gives a node its new replica, or null if none is possible now. */
  nextAddition(view: RepairView): MemberProposal | null {
    const { map, busy, healthy } = view;
    for (const { group, node, cause } of rebuildsOf(map)) {
      if (busy.has(group) || !isVacant(map, group, node) || !hasMajority(nodesOf(groupOf(map, group)!), healthy))
        continue;
      if (!healthy(node) || isReplacing(map, node) || hasBetterNode(view, group, node)) continue;
      // The node must first delete the old replica. If its id is lost, it would be mistaken for the new one.
      if (this.#corruption(group, node) === undefined) return { group, add: [node], remove: [], cause };
    }
    return null;
  }

  /** Groups that wait for a running node to take its new replica, and so should not get one elsewhere. */
  reservedGroups(view: RepairView): GroupId[] {
    const { map, healthy } = view;
    const isRunning = (node: NodeId): boolean => healthy(node) || this.#options.claimants(node).length > 0;
    return rebuildsOf(map).flatMap(({ group, node }) =>
      isRunning(node) && !hasBetterNode(view, group, node) ? group : [],
    );
  }

  #corruption(group: GroupId, node: NodeId): CorruptReplica | undefined {
    return this.#options.corruptReplicas(node).find((corrupt) => corrupt.group === group);
  }

  #removals(map: ShardMap, group: GroupId): Removal[] {
    const { members, rebuilds = [] } = groupOf(map, group)!;
    const isRebuilding = rebuilds.some(({ node }) => !isReplacing(map, node));
    return members.flatMap(({ node, replica }) => {
      if (isReplacing(map, node) && !this.#options.healthy(node))
        return { group, node, cause: `${node} lost its data` };
      const corrupt = isRebuilding ? undefined : this.#corruption(group, node);
      if (corrupt === undefined || (corrupt.replica ?? replica) !== replica) return [];
      return { group, node, cause: `the replica on ${node} is corrupt: ${corrupt.reason}` };
    });
  }

  async #start(map: ShardMap, { group, node, cause }: Removal): Promise<void> {
    const { shards, event } = this.#scope;
    const healthy = (other: NodeId) => this.#options.healthy(other) && this.#corruption(group, other) === undefined;
    if ((await checkSurvivors({ map, shards, healthy }, group, node)) !== null) return;
    const seen = groupOf(map, group)!.members.map(({ replica }) => replica);
    const result = await this.#scope.propose({ kind: 'rebuild_replica', group, node, seen, cause });
    if (result.kind === 'change_started')
      event('warn', `rebuilding a replica of ${groupName(group)}: ${cause}`, { group, peer: node });
  }
}

/** True if the group is short of a member and the node could become it. */
function isVacant(map: ShardMap, group: GroupId, node: NodeId): boolean {
  const [entry, nodes] = [groupOf(map, group)!, activeNodes(map)];
  const isShort = entry.members.length < desiredSize(group, entry, nodes.length);
  return isShort && !isMember(entry, node) && nodes.some(({ id }) => id === node);
}

/** True if placement avoids the node and another one can take the replica. */
const hasBetterNode = (view: RepairView, group: GroupId, node: NodeId): boolean =>
  view.backedOff?.has(node) === true && placeReplica(view, groupOf(view.map, group)!, null) !== null;
