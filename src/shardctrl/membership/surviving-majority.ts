/** The precondition for discarding a replica: the rest of its group is a working majority and so has every commit. */

import type { GroupId, NodeId } from '../../raft/index.ts';
import { groupName, groupOf, groupsOf, isFormed, isMember, type ShardMap } from '../model/shard-map.ts';
import { type ShardPort, ShardUnavailable } from '../model/shard-port.ts';

const LEADER_TIMEOUT_MS = 2_000;

export interface MajorityView {
  readonly map: ShardMap;
  readonly shards: Pick<ShardPort, 'membership'>;
  readonly healthy: (node: NodeId) => boolean;
}

/** Returns why the group cannot do without its member on `node`, or null if its leader confirms that it can. */
export async function checkSurvivors(view: MajorityView, group: GroupId, node: NodeId): Promise<string | null> {
  const { members } = groupOf(view.map, group)!;
  const shortfall = (count: number): string | null =>
    2 * count > members.length
      ? null
      : `${groupName(group)} has no majority without ${node}: ${count} of ${members.length} members are healthy`;
  const others = members.filter((member) => member.node !== node && view.healthy(member.node));
  const reason = shortfall(others.length);
  if (reason !== null) return reason;
  try {
    // A stopped replica on a healthy node is visible only to the group's leader.
    const { silent } = await view.shards.membership(group, LEADER_TIMEOUT_MS);
    return shortfall(others.filter(({ replica }) => !silent.includes(replica)).length);
  } catch (error) {
    if (!(error instanceof ShardUnavailable)) throw error;
    return `${groupName(group)} has no leader to confirm a majority without ${node}`;
  }
}

/** Like `checkSurvivors`, for every group of which the node is a member. */
export async function checkReplaceable(view: MajorityView, node: NodeId): Promise<string | null> {
  const groups = groupsOf(view.map).filter(([, members]) => isFormed(members) && isMember(members, node));
  const reasons = await Promise.all(groups.map(([group]) => checkSurvivors(view, group, node)));
  return reasons.find((reason) => reason !== null) ?? null;
}
