/**
 * Splits the nodes into two zones or hosts and drains one. For one replica, the only destination outside the remaining
 * members' zone is the most loaded node. Failure domains must take priority over load.
 */

import type { GroupId, NodeId } from '../../../../src/raft/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { groupOf, type MemberChange, type ShardMap } from '../../../../src/shardctrl/index.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { groupName } from '../../invariants/invariant.ts';
import { canSpareANode, drain } from '../helpers/drain.ts';
import { change, mapOf, membersOf, nonMembersOf } from '../helpers/membership.ts';
import { controllerOf } from '../helpers/small-reshards.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

export const drainAcrossZones: Scenario = { randomLabel: 'a drain among neighbours', probability: 0.11, play };

type Label = 'host' | 'zone';

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  if (!canSpareANode(context)) return;
  const shard = mapOf(context).shards[0]!.id;
  // The planner needs at least two destinations to choose from.
  if (nonMembersOf(context, shard).length < 2) {
    if (!(await change(context, shard, [], [byLoad(context, membersOf(context, shard))[0]!]))) return;
  }
  const leaving = random.pick(membersOf(context, shard));
  const label = random.pick<Label>(['host', 'zone']);
  if (!(await relabelNodes(context, label, [leaving, byLoad(context, nonMembersOf(context, shard)).at(-1)!]))) return;
  // Changes already in progress may predate the new labels.
  const checked = new Set(changesOf(context).map(({ id }) => id));
  await drain(context, leaving, random, () => {
    for (const begun of changesOf(context).filter(({ id }) => !checked.has(id))) {
      checked.add(begun.id);
      const violation = checkPlacement(mapOf(context), label, begun, leaving);
      if (violation !== null) context.fail(violation);
    }
  });
}

/** Sorts nodes by ascending number of shard replicas. */
function byLoad(context: ScenarioContext, nodes: readonly NodeId[]): readonly NodeId[] {
  const shards: readonly GroupId[] = mapOf(context).shards.map(({ id }) => id);
  const load = (node: NodeId): number => shards.filter((id) => membersOf(context, id).includes(node)).length;
  return [...nodes].sort((a, b) => load(a) - load(b));
}

/** Restarts all nodes, giving `some` a different label value from the rest. Returns true once the map shows it. */
async function relabelNodes(context: ScenarioContext, label: Label, some: readonly NodeId[]): Promise<boolean> {
  const { cluster, fail, until } = context;
  const domainOf = (id: NodeId): string => (some.includes(id) ? 'here' : 'there');
  for (const { id } of mapOf(context).nodes) cluster.node(id).relabel({ [label]: domainOf(id) });
  const isKnown = (): boolean =>
    mapOf(context).nodes.every(({ id, labels }) => cluster.node(id).node !== null && labels[label] === domainOf(id));
  const known = await until(() => cluster.nodes.some(({ node }) => node?.maps.map) && isKnown(), RECOVERY_TIMEOUT_MS);
  if (!known) fail(`the map did not pick up the new labels: ${cluster.describe()}`);
  return known;
}

const changesOf = (context: ScenarioContext): readonly MemberChange[] => controllerOf(context)?.changes() ?? [];

/** Checks the destination of a replica that moves off `leaving`. Assumes that all nodes are up. */
function checkPlacement(
  map: ShardMap,
  label: Label,
  { group, before, target }: MemberChange,
  leaving: NodeId,
): string | null {
  const [were, willBe] = [before.map(({ node }) => node), target.map(({ node }) => node)];
  const successor = willBe.find((node) => !were.includes(node));
  if (successor === undefined || !were.includes(leaving) || willBe.includes(leaving)) return null;
  const domainOf = (node: NodeId): string | undefined => map.nodes.find(({ id }) => id === node)?.labels[label];
  const sameDomain = (node: NodeId): readonly NodeId[] =>
    were.filter((other) => other !== leaving && domainOf(other) === domainOf(node));
  const excluded = [...were, ...(groupOf(map, group)?.avoids ?? [])];
  const better = map.nodes.find(
    ({ id }) => !excluded.includes(id) && sameDomain(id).length < sameDomain(successor).length,
  );
  if (better === undefined) return null;
  return (
    `${groupName(group)} moves to ${successor}, ` +
    `in the ${label} of ${sameDomain(successor)}, instead of ${better.id}`
  );
}
