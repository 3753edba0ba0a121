/**
 * Which groups the driver of members asks in a round who leads them and who is in them. Each answer is confirmed by a quorum: to ask 64 idle
 * shards every time was a seventh of all that their nodes did. So those that were found in order are asked in turns, as long as nothing
 * suggests a change: a new map, a node that has been away, or another group that has got out of order.
 */
import type { GroupId, NodeId } from '../../raft/index.js';
import type { Membership } from '../model/member-change.js';
import { CONTROLLER_GROUP, type GroupMembers, groupsOf, type ShardMap } from '../model/shard-map.js';
import { nodesOf } from '../planner/member-repair.js';

/** Of those in order so many are asked in a round, and more where their turn would not come within `ROUNDS_MAX`. */
const ASKED_LEAST = 6;
const ROUNDS_MAX = 12;

export class SpotChecks {
  readonly #steady: (node: NodeId) => boolean;
  /** Whose turn is next comes first. */
  readonly #inOrder = new Set<GroupId>();
  #epoch = 0;
  /** Of the last round. One ends early where something is mended, and then nobody behind that has its turn. */
  #unasked = 0;

  /** `steady`: the node has been healthy for longer than a round. */
  constructor(steady: (node: NodeId) => boolean) {
    this.#steady = steady;
  }

  /** Begins a round. In the order of the map. */
  due(map: ShardMap): ReturnType<typeof groupsOf> {
    const groups = groupsOf(map);
    if (map.epoch !== this.#epoch || this.#unasked > 0) this.#inOrder.clear();
    this.#epoch = map.epoch;
    for (const [group, entry] of groups) if (!nodesOf(entry).every(this.#steady)) this.#inOrder.delete(group);
    const turn = new Set([...this.#inOrder].slice(0, Math.max(ASKED_LEAST, Math.ceil(groups.length / ROUNDS_MAX))));
    const due = groups.filter(([group]) => turn.has(group) || !this.#inOrder.has(group));
    this.#unasked = due.length;
    return due;
  }

  /** `seen` null: it did not answer, or could not be asked. */
  found(group: GroupId, entry: GroupMembers, seen: Membership | null): void {
    this.#unasked--;
    const wasInOrder = this.#inOrder.delete(group);
    if (seen !== null && isInOrder(group, entry, seen)) this.#inOrder.add(group);
    // What befell this one, a restart too quick to be noticed, say, has hardly spared all others.
    else if (wasInOrder) this.#inOrder.clear();
  }
}

function isInOrder(group: GroupId, { members }: GroupMembers, { conf, leader }: Membership): boolean {
  if (conf.learners.length > 0 || conf.outgoing.length > 0) return false;
  if (!members.every(({ replica }) => conf.voters.some(({ id }) => id === replica))) return false;
  return group === CONTROLLER_GROUP || leader === members[0]?.replica;
}
