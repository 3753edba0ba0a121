/**
 * Rebuilds replicas on their own node: those that are corrupt, those that the node has no disk space for, and those of
 * a node that is being replaced. A node hosts one replica per group, so one membership change removes the old replica
 * and a second adds the new one.
 */

import type { GroupId, NodeId, ReplicaId } from '../../raft/index.ts';
import { inSameNode, nodeOfWorker } from '../../raft/transport/worker-id.ts';
import type { LeaderScope } from '../leader-scope.ts';
import type { MemberProposal } from '../model/member-change.ts';
import {
  activeNodes,
  groupName,
  groupOf,
  groupsOf,
  hasMajority,
  isReplacing,
  nodesOf,
  rebuildsOf,
  type ShardMap,
} from '../model/shard-map.ts';
import { desiredSize } from './growth.ts';
import type { CorruptReplica, MemberDriverOptions } from './member-context.ts';
import { placeReplica, type RepairView } from './member-repair.ts';
import type { SpaceBackoff } from './space-backoff.ts';
import { checkSurvivors } from './surviving-majority.ts';

interface Removal {
  readonly group: GroupId;
  readonly node: NodeId;
  readonly cause: string;
  readonly outOfSpace?: true;
}

export class InPlaceRebuilder {
  readonly #scope: LeaderScope;
  readonly #options: MemberDriverOptions;
  readonly #spaceBackoff: SpaceBackoff;

  constructor(scope: LeaderScope, options: MemberDriverOptions, spaceBackoff: SpaceBackoff) {
    this.#spaceBackoff = spaceBackoff;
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
    for (const { id } of map.nodes) await this.#makeRoom(map, busy, id);
  }

  /** Removes one replica from a node that is out of space. That may be enough for the others, so they wait. */
  async #makeRoom(map: ShardMap, busy: ReadonlySet<GroupId>, node: NodeId): Promise<void> {
    const unfit = this.#options.unfitReplicas(node);
    const isLeaving = (group: GroupId, replica: ReplicaId): boolean =>
      groupOf(map, group)?.members.some((member) => member.replica === replica) !== true ||
      (busy.has(group) && groupOf(map, group)!.rebuilds?.some((rebuild) => rebuild.replica === replica) === true);
    if (unfit.some(({ group, replica }) => isLeaving(group, replica))) return;
    for (const { group } of unfit) {
      const cause = `${node} ran out of disk space and gets a new replica once that fits`;
      if (busy.has(group) || !(await this.#start(map, { group, node, cause, outOfSpace: true }))) continue;
      this.#spaceBackoff.fail(group, node);
      return;
    }
  }

  /** The changes that give nodes their new replicas and are possible now. */
  *additions(view: RepairView): Generator<MemberProposal> {
    const { map, busy, healthy } = view;
    for (const { group, node, cause, outOfSpace } of rebuildsOf(map)) {
      if (busy.has(group) || !isVacant(map, group, node) || !hasMajority(nodesOf(groupOf(map, group)!), healthy))
        continue;
      if (!healthy(node) || isReplacing(map, node) || hasBetterNode(view, group, node)) continue;
      if (this.#spaceBackoff.isWaiting(group, node)) continue;
      // A node that lost its replica only gets back what it had, so it needs no margin. Otherwise a cluster whose disks are
      // almost full would never regain its redundancy.
      if (view.headroom?.fits(node, group, outOfSpace ? undefined : 0) === false) continue;
      // The node must first delete the old replica. If its id is lost, it would be mistaken for the new one.
      if (this.#corruption(group, node) === undefined) yield { group, add: [node], remove: [], cause };
    }
  }

  /** Groups that wait for a running node to take its new replica, and so should not get one elsewhere. */
  reservedGroups(view: RepairView): GroupId[] {
    const { map, healthy } = view;
    const isRunning = (node: NodeId): boolean => healthy(node) || this.#options.claimants(node).length > 0;
    // The other workers of a replaced node start as soon as its first worker has been readmitted.
    const isExpected = (node: NodeId): boolean =>
      isRunning(node) || (isReplacing(map, node) && isRunning(nodeOfWorker(node)));
    return rebuildsOf(map).flatMap(({ group, node }) =>
      isExpected(node) && !hasBetterNode(view, group, node) ? group : [],
    );
  }

  #corruption(group: GroupId, node: NodeId): CorruptReplica | undefined {
    return this.#options.corruptReplicas(node).find((corrupt) => corrupt.group === group);
  }

  #removals(map: ShardMap, group: GroupId): Removal[] {
    const { members, rebuilds = [] } = groupOf(map, group)!;
    const isRebuilding = rebuilds.some(({ node, outOfSpace }) => !isReplacing(map, node) && !outOfSpace);
    return members.flatMap(({ node, replica }) => {
      if (isReplacing(map, node) && !this.#options.healthy(node))
        return { group, node, cause: `${node} lost its data` };
      const corrupt = isRebuilding ? undefined : this.#corruption(group, node);
      if (corrupt === undefined || (corrupt.replica ?? replica) !== replica) return [];
      return { group, node, cause: `the replica on ${node} is corrupt: ${corrupt.reason}` };
    });
  }

  /** Returns true if the removal has started. */
  async #start(map: ShardMap, removal: Removal): Promise<boolean> {
    const { shards, event } = this.#scope;
    const { group, node, cause, outOfSpace } = removal;
    // A replica that only lacks space is intact and may still be needed, so more is required of the others.
    const healthy = (other: NodeId) =>
      this.#options.healthy(other) &&
      this.#corruption(group, other) === undefined &&
      (!outOfSpace || this.#options.keepsUp(other, group));
    if ((await checkSurvivors({ map, shards, healthy }, group, node)) !== null) return false;
    const seen = groupOf(map, group)!.members.map(({ replica }) => replica);
    const result = await this.#scope.propose({ kind: 'rebuild_replica', ...removal, seen });
    if (result.kind !== 'change_started') return false;
    const action = outOfSpace ? 'giving up' : 'rebuilding';
    event('warn', `${action} a replica of ${groupName(group)}: ${cause}`, { group, peer: node });
    return true;
  }
}

/** True if the group is short of a member and the node could become it. */
function isVacant(map: ShardMap, group: GroupId, node: NodeId): boolean {
  const [entry, nodes] = [groupOf(map, group)!, activeNodes(map)];
  const isShort = entry.members.length < desiredSize(map, group, entry, nodes);
  return isShort && !nodesOf(entry).some((member) => inSameNode(member, node)) && nodes.some(({ id }) => id === node);
}

/** True if placement avoids the node and another one can take the replica. */
const hasBetterNode = (view: RepairView, group: GroupId, node: NodeId): boolean =>
  (view.backedOff?.has(node) === true || view.headroom?.lacks(node, group) === true) &&
  placeReplica(view, group, groupOf(view.map, group)!, null) !== null;
