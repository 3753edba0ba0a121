/** Computes how many nodes, hosts and zones can fail before some group loses its majority. */

import type { GroupId, NodeId } from '../../raft/index.ts';
import { nodesOfWorkers } from '../../raft/transport/worker-id.ts';
import {
  activeNodes,
  groupName,
  groupsOf,
  hasMajority,
  isAvoided,
  isFormed,
  nodesOf,
  type ShardMap,
} from '../model/shard-map.ts';
import {
  chooseMembers,
  DOMAINS,
  domainOf,
  entriesOf,
  type GroupTolerance,
  toleranceOn,
  tolerates,
} from '../planner/failure-domains.ts';
import { toleranceBeforePlan, toleranceOfGroup } from '../planner/placement.ts';
import type { PlanDraft } from '../planner/plan-draft.ts';
import { toleranceToSpreadWith } from './spreading.ts';

/** True if two different nodes have a direct link that works in both directions. */
export type Linked = (a: NodeId, b: NodeId) => boolean;

interface Connectivity {
  /** True if the node's replica of the group counts towards a majority. */
  readonly counts: (node: NodeId, group: GroupId) => boolean;
  readonly linked: Linked;
}

/** `hosts` and `zones` are null if no node has that label. */
interface Tolerance {
  readonly nodes: number;
  readonly hosts: number | null;
  readonly zones: number | null;
}

/** The pairs of the nodes that have no link. */
export const missingLinks = (nodes: readonly NodeId[], linked: Linked): (readonly [NodeId, NodeId])[] =>
  nodes.flatMap((a, i) => nodes.slice(i + 1).flatMap((b) => (linked(a, b) ? [] : [[a, b] as const])));

/**
 * True if one of the `working` voters could lead. Raft messages are not relayed, so a leader needs direct links to a
 * majority. Its followers need no links to each other.
 */
export const hasConnectedMajority = (voters: readonly NodeId[], working: readonly NodeId[], linked: Linked): boolean =>
  working.some((leader) => hasMajority(voters, (id) => id === leader || (working.includes(id) && linked(leader, id))));

/**
 * How many failure domains of each kind can fail, whichever they are, while every group keeps a connected majority.
 * Also 0 if a group has no such majority now.
 */
export function toleranceOf(map: ShardMap, { counts, linked }: Connectivity): Tolerance {
  const groups = groupsOf(map).flatMap(([group, entry]) => {
    const voters = nodesOf(entry);
    return isFormed(entry) ? { voters, working: voters.filter((node) => counts(node, group)) } : [];
  });
  const tolerated = (domain: (node: NodeId) => string): number => {
    // Only the domains of a group's own members matter to it, so the search is small however many nodes there are.
    const survives = (voters: readonly NodeId[], working: readonly NodeId[], failures: number): boolean => {
      if (failures === 0 || working.length === 0) return hasConnectedMajority(voters, working, linked);
      const without = (failed: NodeId) => working.filter((node) => domain(node) !== domain(failed));
      return working.every((failed) => survives(voters, without(failed), failures - 1));
    };
    let failures = 0;
    while (groups.every(({ voters, working }) => survives(voters, working, failures + 1))) failures++;
    return failures;
  };
  const ofLabel = (label: 'host' | 'zone'): number | null => {
    const domains = new Map(map.nodes.map((node) => [node.id, domainOf(node, label)]));
    return map.nodes.some(({ labels }) => label in labels) ? tolerated((node) => domains.get(node)!) : null;
  };
  return { nodes: tolerated((node) => node), hosts: ofLabel('host'), zones: ofLabel('zone') };
}

/**
 * The groups whose majority depends on one host or zone, although the usable nodes allow a placement where it does not,
 * and which costs no other tolerance.
 */
export function poorlySpread(map: ShardMap, label: 'host' | 'zone', isUsable: (node: NodeId) => boolean) {
  const domains = new Map(map.nodes.map((node) => [node.id, domainOf(node, label)]));
  const countByDomain = (nodes: readonly NodeId[]): [domain: string, count: number][] => {
    const counts = new Map<string, number>();
    for (const domain of nodes.map((node) => domains.get(node)!)) counts.set(domain, (counts.get(domain) ?? 0) + 1);
    return [...counts];
  };
  return groupsOf(map).flatMap(([group, entry]) => {
    const minority = Math.floor((entry.members.length - 1) / 2);
    const [domain] = countByDomain(nodesOf(entry)).find(([, count]) => count > minority) ?? [];
    if (domain === undefined || !isFormed(entry)) return [];
    const usable = activeNodes(map).filter(({ id }) => isUsable(id) && !isAvoided(entry, id));
    const placeable = countByDomain(nodesOfWorkers(usable.map(({ id }) => id))).reduce(
      (sum, [, count]) => sum + Math.min(count, minority),
      0,
    );
    if (placeable < entry.members.length) return [];
    const keep = { ...toleranceToSpreadWith(map, group, entriesOf(map, nodesOf(entry))), [label]: 1 };
    const best = chooseMembers([usable], new Map(), { size: entry.members.length, keep })!;
    return tolerates(best, keep) ? { group, domain } : [];
  });
}

const MAX_NAMED_SHARDS = 5;

/** Says which shards will tolerate fewer failures after the plan than their keys do now. */
export function toleranceWarnings(map: ShardMap, draft: Pick<PlanDraft, 'newShards' | 'resizes'>): string[] {
  const existing = new Map(map.shards.map((shard) => [shard.id, shard]));
  const beforePlan = toleranceBeforePlan(map);
  const changes: (readonly [shard: GroupId, before: GroupTolerance, after: readonly NodeId[]])[] = [
    ...draft.resizes.flatMap(({ shard, after }) => {
      const entry = existing.get(shard);
      return entry === undefined ? [] : [[shard, toleranceOfGroup(map, entry), after] as const];
    }),
    ...draft.newShards.map(
      (shard) => [shard.id, beforePlan(existing.get(shard.splitFrom ?? -1)), nodesOf(shard)] as const,
    ),
  ];
  const inUse = DOMAINS.filter((domain) => domain === 'node' || map.nodes.some(({ labels }) => domain in labels));
  const shardsByLoss = new Map<string, GroupId[]>();
  for (const [shard, before, nodes] of changes) {
    const after = toleranceOn(entriesOf(map, nodes));
    const losses = inUse
      .filter((domain) => after[domain] < before[domain])
      .map((domain) => `${after[domain]} ${domain}${after[domain] === 1 ? '' : 's'} instead of ${before[domain]}`);
    if (losses.length === 0) continue;
    const loss = `${losses.join(', and of ')}, with ${nodes.length} replicas`;
    shardsByLoss.getOrInsert(loss, []).push(shard);
  }
  return [...shardsByLoss].map(([loss, shards]) => {
    const more = shards.length > MAX_NAMED_SHARDS ? ` and ${shards.length - MAX_NAMED_SHARDS} more` : '';
    const names = shards.slice(0, MAX_NAMED_SHARDS).map(groupName).join(', ') + more;
    return `this plan lowers the fault tolerance: ${names} will tolerate the failure of ${loss}`;
  });
}
