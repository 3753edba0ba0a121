/** Checks group membership in a quiescent cluster. */

import { controllerSize } from '../../../shardctrl/index.ts';
import type { ClusterView } from '../../client/index.ts';
import { votersOf } from './node-replacement.ts';

export interface Expected {
  /** Replication factor. */
  readonly replicas: number;
  /** Drained and removed nodes. */
  readonly removed: ReadonlySet<string>;
}

export interface MembershipProblems {
  /** Removed nodes that are still members: a safety violation. */
  readonly violations: readonly string[];
  /** Problems that the cluster should have repaired. */
  readonly unrepaired: readonly string[];
}

export const checkMembership = (view: ClusterView, expected: Expected): MembershipProblems => {
  const found = [checkController(view, expected), ...view.shards.map((shard) => checkShard(shard, view, expected))];
  return {
    violations: found.flatMap(({ violations }) => violations),
    unrepaired: found.flatMap(({ unrepaired }) => unrepaired),
  };
};

function checkShard(shard: ClusterView['shards'][number], view: ClusterView, expected: Expected): MembershipProblems {
  const { id, members } = shard;
  const nodes = members.map(({ node }) => node);
  const voters = votersOf(shard);
  const idle = members.filter(({ node, state }) => !voters.includes(node) || state !== 'ok');
  const wanted = Math.min(expected.replicas, view.nodes.length);
  return {
    ...checkGroup(id, nodes, expected),
    unrepaired: [
      ...unknownMembers(id, nodes, view, expected),
      ...(nodes.length < wanted ? [`${id} has ${nodes.length} members of ${wanted}`] : []),
      ...idle.map(({ node, role, state }) => `${node} is not active in ${id} (${role}, ${state})`),
    ],
  };
}

function checkController(view: ClusterView, expected: Expected): MembershipProblems {
  const { members } = view.controller;
  const wanted = controllerSize(view.nodes.length);
  return {
    ...checkGroup('the controller', members, expected),
    unrepaired: [
      ...unknownMembers('the controller', members, view, expected),
      ...(members.length === wanted ? [] : [`the controller has ${members.length} members instead of ${wanted}`]),
    ],
  };
}

const checkGroup = (
  group: string,
  nodes: readonly string[],
  { removed }: Expected,
): Omit<MembershipProblems, 'unrepaired'> => ({
  violations: nodes
    .filter((node) => removed.has(node))
    .map((node) => `${node} was removed but is still a member of ${group}`),
});

const unknownMembers = (group: string, nodes: readonly string[], view: ClusterView, { removed }: Expected): string[] =>
  nodes
    .filter((node) => !removed.has(node) && !view.nodes.some(({ id }) => id === node))
    .map((node) => `${node} is a member of ${group} but not of the cluster`);

/** Merges reports, listing each problem once with the nodes that saw it. */
export function mergeReports(all: readonly (MembershipProblems & { readonly by: string })[]): MembershipProblems {
  const once = (problems: (each: MembershipProblems) => readonly string[]): string[] => {
    const by = new Map<string, string[]>();
    for (const each of all) for (const problem of problems(each)) by.getOrInsert(problem, []).push(each.by);
    return [...by].map(([problem, nodes]) => `${problem} (by ${nodes.join(', ')})`);
  };
  return {
    violations: once(({ violations }) => violations),
    unrepaired: once(({ unrepaired }) => unrepaired),
  };
}
