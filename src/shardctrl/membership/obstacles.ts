/** Explains why membership changes that are due cannot start, and warns of a node whose loss could not be repaired. */

import type { EventSink, GroupId, NodeId } from '../../raft/index.ts';
import { isFirstWorker, namesOfWorkers, namesWorker } from '../../raft/transport/worker-id.ts';
import type { Obstacle } from '../leader-scope.ts';
import { isMoved, type PlanState, pendingResizes, shardsAwaitingSplit } from '../model/plan.ts';
import {
  CONTROLLER_GROUP,
  groupName,
  groupOf,
  groupsOf,
  hasMajority,
  hasReplicaOn,
  isMember,
  nodeIdsOf,
  nodesOf,
  type ShardMap,
} from '../model/shard-map.ts';
import { addMissingReplicas, shortageWithout } from './demand.ts';
import { type Capacity, Headroom } from './headroom.ts';
import { growthOf } from './member-repair.ts';
import { NO_LIMITS } from './move-limits.ts';
import { lostReplicas, type RebuildView } from './rebuild.ts';
import { resizeTarget } from './resizing.ts';
import { colocationMoves, nextSpreadMove } from './spreading.ts';

/** Each check of a node's loss places all of its replicas, so the nodes of a large cluster take turns. */
const MAX_LOSS_CHECKS = 8;
const MAX_NAMED_GROUPS = 3;

export interface AutomationStatus {
  readonly obstacles: readonly Obstacle[];
  /** For each node, and each host of several nodes, whose replicas would not fit on the others: what those lack. */
  readonly irreplaceable: ReadonlyMap<string, string>;
}

function nameGroups(groups: readonly GroupId[]): string {
  const more = groups.length - MAX_NAMED_GROUPS;
  return groups.slice(0, MAX_NAMED_GROUPS).map(groupName).join(', ') + (more > 0 ? ` and ${more} more` : '');
}

const about = (groups: readonly GroupId[], singular: string, plural: string): string | null =>
  groups.length === 0 ? null : `${nameGroups(groups)} ${groups.length === 1 ? singular : plural}`;

/** Names those of the groups that have no majority, or returns null. */
function lostMajorities({ map, healthy }: RebuildView, groups: readonly GroupId[]): string | null {
  const lost = [...new Set(groups)].filter((group) => !hasMajority(nodesOf(groupOf(map, group)!), healthy));
  return about(lost, 'has no majority', 'have no majority');
}

/** Says why the members of some of the groups cannot be changed now, or returns null. */
function whyUnchangeable(view: RebuildView, groups: readonly GroupId[]): string | null {
  const changing = groups.filter((group) => view.changes.some((change) => change.group === group));
  const resharding = groups.filter((group) => view.busy.has(group));
  return (
    lostMajorities(view, groups) ??
    about(
      changing,
      'has a membership change that makes no progress',
      'have membership changes that make no progress',
    ) ??
    about(resharding, 'is being created or retired', 'are being created or retired')
  );
}

/** Says so if one of the shards lacks replicas only because those on the available nodes would make it less safe. */
function whyUnsafe(view: RebuildView, shards: readonly GroupId[], plan: PlanState | null): string | null {
  const isUnsafe = (shard: GroupId): boolean => {
    const resize = pendingResizes(plan).find((each) => each.shard === shard);
    if (resize !== undefined) return resizeTarget(view, plan!, resize) === 'unsafe';
    const entry = groupOf(view.map, shard)!;
    return shard !== CONTROLLER_GROUP && growthOf(view, shard, entry, entry.replicas)?.length === 0;
  };
  return shards.some(isUnsafe) ? 'replicas on the available nodes would lower the fault tolerance' : null;
}

/** Assumes that the member driver has started every change that it can. */
function* findObstacles(view: RebuildView, capacity: Capacity, plan: PlanState | null) {
  const { map, busy, healthy } = view;
  const now = new Headroom(map, capacity);
  const idle = groupsOf(map).filter(([group, members]) => !busy.has(group) && hasMajority(nodesOf(members), healthy));
  const names = (groups: typeof idle): string => nameGroups(groups.map(([group]) => group));
  const shortageOf = (groups: typeof idle, leaving: readonly NodeId[] = []): string | null => {
    if (groups.length === 0) return null;
    const without = { map: { ...map, draining: [...map.draining, ...leaving] }, capacity, healthy };
    return addMissingReplicas(without, new Headroom(map, capacity), groups).shortageSince(now);
  };

  const lost = lostReplicas(view).filter(({ status }) => status.kind === 'no_place' && status.shortage !== undefined);
  const unbuilt = idle.filter(([id]) => lost.some(({ group }) => group === id));
  const down = [...new Set(lost.map(({ node }) => node))];
  yield { task: `the rebuild of ${names(unbuilt)}`, reason: shortageOf(unbuilt, down) };

  for (const name of namesOfWorkers(
    map.draining,
    map.nodes.map(({ id }) => id),
  )) {
    const workers = map.draining.filter((id) => namesWorker(name, id));
    const left = idle.filter(([, members]) => workers.some((id) => isMember(members, id)));
    const unplaced =
      left.length === 0 ? null : (shortageOf(left) ?? `no other healthy node can take ${names(left)} now`);
    const hosted = groupsOf(map).flatMap(([group, members]) =>
      workers.some((id) => hasReplicaOn(members, id)) ? group : [],
    );
    yield { task: `the drain of ${name}`, reason: unplaced ?? whyUnchangeable(view, hosted) };
  }

  const planned = new Map(pendingResizes(plan).map(({ shard, after }) => [shard, after.length]));
  const short = idle
    .map(([group, members]) => [group, { ...members, replicas: planned.get(group) ?? members.replicas }] as const)
    .filter(([, { members, replicas }]) => members.length < replicas);
  const isPlanned = plan?.status === 'running' && short.some(([group]) => planned.has(group));
  const tooFew = isPlanned && map.nodes.some(({ id }) => !healthy(id)) ? 'too few nodes are healthy' : null;
  const adding = `adding replicas to ${names(short)}${isPlanned ? ` for plan ${plan.id}` : ''}`;
  const unsafe = whyUnsafe(
    view,
    short.map(([group]) => group),
    plan,
  );
  yield { task: adding, reason: shortageOf(short) ?? unsafe ?? tooFew };
  if (plan?.status === 'running' && plan.ending === null) {
    const awaitingSplit = shardsAwaitingSplit(plan);
    const due = [...planned.keys()].filter((shard) => !awaitingSplit.has(shard));
    // The plan driver also reports a shard that does not respond, but a call with a low rate limit takes minutes to fail.
    const moving = plan.moves.flatMap((move) => (isMoved(move) ? [] : [move.from, move.to]));
    yield { task: `plan ${plan.id}`, reason: lostMajorities(view, moving) ?? whyUnchangeable(view, due) };
  }

  // These are the moves that unlimited resources would allow.
  const moves = [...colocationMoves({ ...view, headroom: undefined })];
  const possible = moves.length === 0 ? [] : [...colocationMoves(view)].map(({ group }) => group);
  const blocked = moves.filter(({ group }) => !possible.includes(group));
  const spread = new Headroom(map, capacity);
  for (const { group, add } of blocked) spread.add(add[0]!, spread.bytesOf(group), 1);
  const task = (groups: readonly GroupId[]): string => `spreading ${nameGroups(groups)} over hosts and zones`;
  yield { task: task(blocked.map(({ group }) => group)), reason: spread.shortageSince(now) };
  const next = plan?.status === 'paused' ? nextSpreadMove(view, NO_LIMITS) : null;
  if (next !== null)
    yield {
      task: possible.length > 0 ? task(possible) : `moving replicas to ${next.add.join(', ')}`,
      reason: `plan ${plan!.id} is paused`,
    };
}

/**
 * The sets of nodes that can be lost at once, by name. With two nodes on each of three hosts, the repair after a host's
 * loss gives each survivor half as many replicas again.
 */
function possibleLosses({ nodes }: ShardMap): Map<string, readonly NodeId[]> {
  const labelled = nodes.filter(({ id, labels }) => isFirstWorker(id) && 'host' in labels);
  const hosts = [...Map.groupBy(labelled, ({ labels }) => `host ${labels['host']}`)];
  return new Map<string, readonly NodeId[]>([
    ...nodeIdsOf(nodes).map((id) => [id, [id]] as const),
    ...hosts.flatMap(([name, shared]) => (shared.length > 1 ? [[name, nodeIdsOf(shared)] as const] : [])),
  ]);
}

export class ObstacleTracker implements AutomationStatus {
  obstacles: readonly Obstacle[] = [];
  readonly irreplaceable = new Map<string, string>();
  readonly #event: EventSink;
  #unchecked: string[] = [];

  constructor(event: EventSink) {
    this.#event = event;
  }

  /** Call this only while no replica is being copied, because `Headroom` overestimates the space of those. */
  update(view: RebuildView, capacity: Capacity, plan: PlanState | null): void {
    const { map, healthy } = view;
    const before = this.obstacles;
    this.obstacles = [...findObstacles(view, capacity, plan)].filter((found): found is Obstacle => !!found.reason);
    for (const { task, reason } of this.obstacles) {
      if (before.some((known) => known.task === task)) continue;
      this.#event('warn', `${task} is waiting: ${reason}`, { event: 'automation_blocked' });
    }

    const losses = possibleLosses(map);
    if (this.#unchecked.length === 0) this.#unchecked = [...new Set([...this.irreplaceable.keys(), ...losses.keys()])];
    for (const name of this.#unchecked.splice(0, MAX_LOSS_CHECKS)) {
      const shortage = shortageWithout({ map, capacity, healthy }, ...(losses.get(name) ?? []));
      if (shortage === null) this.irreplaceable.delete(name);
      else this.irreplaceable.set(name, shortage);
    }
  }
}
