/**
 * Splits the nodes into two zones or hosts and drains one. For one replica, the only destination outside the remaining
 * members' zone is the most loaded node. Failure domains must take priority over load.
 */

import type { GroupId, NodeId } from '../../../../src/raft/index.js';
import { groupOf, type MemberChange, type ShardMap } from '../../../../src/shardctrl/index.js';
import type { SimRandom } from '../../../support/random.js';
import { CALM_LIMIT_MS } from '../../cluster/run-context.js';
import { nameOf } from '../../invariants/invariant.js';
import { canSpareANode, drain } from '../helpers/drain.js';
import { change, mapOf, membersOf, strangersTo } from '../helpers/membership.js';
import { controllerOf } from '../helpers/small-reshards.js';
import type { Epilogue, Stage } from '../scenario.js';

export const drainAmongNeighbours: Epilogue = { name: 'a drain among neighbours', likelihood: 0.11, play };

type Label = 'host' | 'zone';

async function play(stage: Stage, random: SimRandom): Promise<void> {
  if (!canSpareANode(stage)) return;
  const shard = mapOf(stage).shards[0]!.id;
  // The planner needs at least two destinations to choose from.
  if (strangersTo(stage, shard).length < 2) {
    if (!(await change(stage, shard, [], [byLoad(stage, membersOf(stage, shard))[0]!]))) return;
  }
  const leaving = random.pick(membersOf(stage, shard));
  const label = random.pick<Label>(['host', 'zone']);
  if (!(await part(stage, label, [leaving, byLoad(stage, strangersTo(stage, shard)).at(-1)!]))) return;
  // Changes already in progress may predate the new labels.
  const judged = new Set(changesOf(stage).map(({ id }) => id));
  await drain(stage, leaving, random, () => {
    for (const begun of changesOf(stage).filter(({ id }) => !judged.has(id))) {
      judged.add(begun.id);
      const wrong = placeFault(mapOf(stage), label, begun, leaving);
      if (wrong !== null) stage.fail(wrong);
    }
  });
}

/** Sorts nodes by ascending number of shard replicas. */
function byLoad(stage: Stage, nodes: readonly NodeId[]): readonly NodeId[] {
  const shards: readonly GroupId[] = mapOf(stage).shards.map(({ id }) => id);
  const load = (node: NodeId): number => shards.filter((id) => membersOf(stage, id).includes(node)).length;
  return [...nodes].sort((a, b) => load(a) - load(b));
}

/** Restarts all nodes, giving `some` a different label value from the rest. Returns true once the map shows it. */
async function part(stage: Stage, label: Label, some: readonly NodeId[]): Promise<boolean> {
  const { cluster, fail, until } = stage;
  const placeOf = (id: NodeId): string => (some.includes(id) ? 'here' : 'there');
  for (const { id } of mapOf(stage).nodes) cluster.node(id).relabel({ [label]: placeOf(id) });
  const isKnown = (): boolean =>
    mapOf(stage).nodes.every(({ id, labels }) => cluster.node(id).node !== null && labels[label] === placeOf(id));
  const known = await until(() => cluster.nodes.some(({ node }) => node?.maps.map) && isKnown(), CALM_LIMIT_MS);
  if (!known) fail(`the map did not pick up the new labels: ${cluster.describe()}`);
  return known;
}

const changesOf = (stage: Stage): readonly MemberChange[] => controllerOf(stage)?.changes() ?? [];

/** Checks the destination of a replica that moves off `leaving`. Assumes that all nodes are up. */
function placeFault(
  map: ShardMap,
  label: Label,
  { group, before, target }: MemberChange,
  leaving: NodeId,
): string | null {
  const [were, willBe] = [before.map(({ node }) => node), target.map(({ node }) => node)];
  const successor = willBe.find((node) => !were.includes(node));
  if (successor === undefined || !were.includes(leaving) || willBe.includes(leaving)) return null;
  const placeOf = (node: NodeId): string | undefined => map.nodes.find(({ id }) => id === node)?.labels[label];
  const beside = (node: NodeId): readonly NodeId[] =>
    were.filter((other) => other !== leaving && placeOf(other) === placeOf(node));
  const barred = [...were, ...(groupOf(map, group)?.avoids ?? [])];
  const better = map.nodes.find(({ id }) => !barred.includes(id) && beside(id).length < beside(successor).length);
  if (better === undefined) return null;
  return `${nameOf(group)} moves to ${successor}, in the ${label} of ${beside(successor)}, instead of ${better.id}`;
}
