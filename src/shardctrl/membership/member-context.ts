/** The dependencies and operations shared by the tasks of the member driver. */

import type { GroupId, NodeId, ReplicaId } from '../../raft/index.ts';
import type { DriverOptions, LeaderScope } from '../leader-scope.ts';
import type { MemberChange, MemberProposal, MemberStep, Membership } from '../model/member-change.ts';
import { groupName, groupOf, type ShardMap, type ShardMember } from '../model/shard-map.ts';
import type { Capacity } from './headroom.ts';

export interface CorruptReplica {
  readonly group: GroupId;
  /** Null if the corruption has destroyed the id. */
  readonly replica: ReplicaId | null;
  readonly reason: string;
}

/** A replica that its node cannot keep up to date for lack of disk space. */
export interface UnfitReplica {
  readonly group: GroupId;
  readonly replica: ReplicaId;
}

export interface MemberDriverOptions extends DriverOptions {
  /** The replicas that the node currently offers to give up, in the order of its preference. */
  readonly unfitReplicas: (node: NodeId) => readonly UnfitReplica[];
  /** True if the node's replica of the group is up to date, and has the disk space to stay so. */
  readonly keepsUp: (node: NodeId, group: GroupId) => boolean;
  /** Measures the resources of the nodes that respond. */
  readonly measure: (map: ShardMap) => Promise<Capacity>;
  /** True if the node has reached its write limit. */
  readonly isNearlyFull: (node: NodeId) => boolean;
  /** The corrupt replicas that the node currently reports. */
  readonly corruptReplicas: (node: NodeId) => readonly CorruptReplica[];
  /** The incarnations that some member has recently rejected under this node's id, except for `duplicates`. */
  readonly claimants: (node: NodeId) => readonly string[];
  /** The rejected incarnations that appeared while this node was alive, so that they are not the node without its data. */
  readonly duplicates: (node: NodeId) => readonly string[];
  /** True if the node responds, and has not yet sent its clients to other nodes. */
  readonly servesClients: (node: NodeId) => boolean;
  readonly healthy: (node: NodeId) => boolean;
  /** How long the node has been down, or null if it is not. */
  readonly downForMs: (node: NodeId) => number | null;
  /** True if the node has been healthy for long enough to be given leaderships. */
  readonly steady: (node: NodeId) => boolean;
  readonly isStopping: (node: NodeId) => boolean;
  /** Confirms with a quorum that this node is still the controller leader, so that its state is current. */
  readonly confirm: () => Promise<boolean>;
}

/** The group's membership change in flight, if any. */
export function currentChange(scope: LeaderScope, group: GroupId): MemberChange | undefined {
  const changes = scope.controller.state().changes();
  return changes.find((change) => change.group === group);
}

/**
 * Proposes a change that applies only to the members in `map`, since the proposal may be late or duplicated. Returns
 * true if it has started.
 */
export async function proposeChange(scope: LeaderScope, map: ShardMap, proposal: MemberProposal): Promise<boolean> {
  const seen = groupOf(map, proposal.group)!.members.map(({ replica }) => replica);
  const result = await scope.propose({ kind: 'change_members', ...proposal, seen });
  if (result.kind !== 'change_started') return false;
  const level = proposal.rebuild === true ? 'warn' : 'info';
  scope.event(level, `changing the members of ${groupName(proposal.group)}: ${proposal.cause}`, { ...proposal });
  return true;
}

/** Sends a step, fenced by the configuration it was computed from. Returns true if the group's leader accepted it. */
export async function sendStep(
  scope: LeaderScope,
  group: GroupId,
  { confIndex }: Membership,
  step: MemberStep,
): Promise<boolean> {
  const response = await scope.tryCall((timeoutMs) => scope.shards.memberStep(group, confIndex, step, timeoutMs));
  return response?.kind === 'begun';
}

export const nodeList = (members: readonly ShardMember[]): string => members.map(({ node }) => node).join(', ');
