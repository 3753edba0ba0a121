/**
 * Selects the groups whose leader and members are checked in a round. Each check costs a quorum round trip, which adds
 * up over many idle shards, so groups that match the map are polled round-robin. A new epoch, an unstable node or an
 * unexpected mismatch makes them due at once.
 */

import type { GroupId, NodeId } from '../../raft/index.ts';
import type { Membership } from '../model/member-change.ts';
import { CONTROLLER_GROUP, type GroupMembers, groupsOf, nodesOf, type ShardMap } from '../model/shard-map.ts';

/** Matching groups polled per round; raised if needed so that each is polled within `MAX_ROUNDS` rounds. */
const MIN_POLLS = 6;
const MAX_ROUNDS = 12;

export class MembershipPoller {
  readonly #steady: (node: NodeId) => boolean;
  /** Groups that matched the map, least recently polled first. */
  readonly #matching = new Set<GroupId>();
  #epoch = 0;
  /** Groups not reached in the last round. A round ends early when it starts a repair. */
  #unpolled = 0;

  /** `steady` returns true if the node has been healthy for longer than a round. */
  constructor(steady: (node: NodeId) => boolean) {
    this.#steady = steady;
  }

  /** Starts a round and returns the groups to poll, in map order. */
  startRound(map: ShardMap): ReturnType<typeof groupsOf> {
    const groups = groupsOf(map);
    if (map.epoch !== this.#epoch || this.#unpolled > 0) this.#matching.clear();
    this.#epoch = map.epoch;
    for (const [group, entry] of groups) if (!nodesOf(entry).every(this.#steady)) this.#matching.delete(group);
    const next = new Set([...this.#matching].slice(0, Math.max(MIN_POLLS, Math.ceil(groups.length / MAX_ROUNDS))));
    const due = groups.filter(([group]) => next.has(group) || !this.#matching.has(group));
    this.#unpolled = due.length;
    return due;
  }

  /** `membership` is null if the group did not respond or was skipped. */
  record(group: GroupId, entry: GroupMembers, membership: Membership | null): void {
    this.#unpolled--;
    const matchedBefore = this.#matching.delete(group);
    if (membership !== null && matchesMap(group, entry, membership)) this.#matching.add(group);
    // The cause, such as a restart too quick to detect, probably affected other groups too.
    else if (matchedBefore) this.#matching.clear();
  }
}

function matchesMap(group: GroupId, { members }: GroupMembers, { conf, leader }: Membership): boolean {
  if (conf.learners.length > 0 || conf.outgoing.length > 0) return false;
  if (!members.every(({ replica }) => conf.voters.some(({ id }) => id === replica))) return false;
  return group === CONTROLLER_GROUP || leader === members[0]?.replica;
}
