/** Creates a shard that avoids all nodes except its members, then drains a member. The drain must still finish. */
import { shardName, WEIGHT_MIN } from '../../../../src/shardctrl/index.js';
import type { SimRandom } from '../../../support/random.js';
import { TIMEOUT_MS } from '../../cluster/admin-calls.js';
import { SHOWN_ONLY_PAUSE_MS } from '../../invariants/controller/accounting.js';
import { beginOffice } from '../helpers/controller-leader.js';
import { canSpareANode, drain } from '../helpers/drain.js';
import { awaitOrder, MEMBERS_MIN, mapOf, order } from '../helpers/membership.js';
import type { Epilogue, Stage } from '../scenario.js';

export const drainToAvoided: Epilogue = { name: 'a drain leaves only avoided nodes', likelihood: 0.1, play };

async function play(stage: Stage, random: SimRandom): Promise<void> {
  if (!canSpareANode(stage) || !(await beginOffice(stage))) return;
  const { nodes, shards } = mapOf(stage);
  const ids = random.shuffle(nodes.map(({ id }) => id));
  const giver = random.pick(shards.filter(({ slots }) => slots.length > 0));
  const request = {
    shards: shards.length + 1,
    replicas: MEMBERS_MIN,
    exclude_nodes: ids.slice(MEMBERS_MIN),
    exclude_shards: shards.flatMap(({ id }) => (id === giver.id ? [] : [shardName(id)])),
  };
  const dry = { ...request, dry_run: true, max_pause_ms: SHOWN_ONLY_PAUSE_MS };
  const [made] = (await order(stage, (admin) => admin.reshard(dry, TIMEOUT_MS)))?.new_shards ?? [];
  if (made === undefined) return;
  // Minimum weight, to keep the migration cheap.
  const light = { ...request, weights: { [made.id]: WEIGHT_MIN }, dry_run: false, max_pause_ms: TIMEOUT_MS };
  if ((await order(stage, (admin) => admin.reshard(light, TIMEOUT_MS))) === null) return;
  if (await awaitOrder(stage, `${made.id} was created`)) await drain(stage, ids[0]!, random);
}
