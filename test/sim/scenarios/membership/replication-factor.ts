/**
 * Changes a shard's replication factor and changes it back. The accounting invariant checks each plan's outcome. If a
 * node is spare, a member is being replaced meanwhile, and the plan must not take the end of that change for its own.
 */

import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { activeNodes, isMember, shardName } from '../../../../src/shardctrl/index.ts';
import { healthyMap } from '../helpers/healthy-map.ts';
import { awaitSettled, beginChange } from '../helpers/membership.ts';
import { reshard } from '../helpers/small-reshards.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

export const replicationFactor: Scenario = { randomLabel: 'replication factor', probability: 0.1, play };

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  const map = healthyMap(context);
  if (map === null) return;
  const shard = random.pick(map.shards);
  // With a single shard included, no slots move.
  const others = map.shards.filter((other) => other !== shard).map(({ id }) => shardName(id));
  const nodes = activeNodes(map).filter(({ id }) => !shard.avoids.includes(id));
  const before = shard.members.length;
  const sizes = [2, 3, 4, 5].filter((size) => size <= nodes.length && size !== before);
  if (sizes.length === 0 || before > nodes.length) return;
  const spare = nodes.find(({ id }) => !isMember(shard, id));
  if (spare !== undefined) await beginChange(context, shard.id, [spare.id], [shard.members.at(-1)!.node]);
  for (const replicas of [random.pick(sizes), before]) {
    const request = { shards: map.shards.length, replicas, exclude_shards: others, dry_run: false };
    if (!(await reshard(context, request))) break;
  }
  await awaitSettled(context, `the replication factor of ${shardName(shard.id)} was changed`);
}
