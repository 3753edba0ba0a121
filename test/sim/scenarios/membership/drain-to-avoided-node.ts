/** Creates a shard that avoids all nodes except its members, then drains a member. The drain must still finish. */

import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { MIN_WEIGHT, shardName } from '../../../../src/shardctrl/index.ts';
import { TIMEOUT_MS } from '../../cluster/admin-calls.ts';
import { DRY_RUN_PAUSE_MS } from '../../common/constants.ts';
import { restartDrivers } from '../helpers/controller-leader.ts';
import { canSpareANode, drain } from '../helpers/drain.ts';
import { awaitSettled, MIN_MEMBERS, mapOf, tryAdmin } from '../helpers/membership.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

export const drainToAvoidedNode: Scenario = {
  randomLabel: 'a drain leaves only avoided nodes',
  probability: 0.1,
  play,
};

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  if (!canSpareANode(context) || !(await restartDrivers(context))) return;
  const { nodes, shards } = mapOf(context);
  const ids = random.shuffle(nodes.map(({ id }) => id));
  const source = random.pick(shards.filter(({ slots }) => slots.length > 0));
  const request = {
    shards: shards.length + 1,
    replicas: MIN_MEMBERS,
    exclude_nodes: ids.slice(MIN_MEMBERS),
    exclude_shards: shards.flatMap(({ id }) => (id === source.id ? [] : [shardName(id)])),
  };
  const dry = { ...request, dry_run: true, max_pause_ms: DRY_RUN_PAUSE_MS };
  const [made] = (await tryAdmin(context, (admin) => admin.reshard(dry, TIMEOUT_MS)))?.new_shards ?? [];
  if (made === undefined) return;
  // Minimum weight, to keep the migration cheap.
  const light = { ...request, weights: { [made.id]: MIN_WEIGHT }, dry_run: false, max_pause_ms: TIMEOUT_MS };
  if ((await tryAdmin(context, (admin) => admin.reshard(light, TIMEOUT_MS))) === null) return;
  if (await awaitSettled(context, `${made.id} was created`)) await drain(context, ids[0]!, random);
}
