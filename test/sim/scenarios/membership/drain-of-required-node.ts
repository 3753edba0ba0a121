/** Checks that a drain is rejected if a shard needs every node, since it could never finish. */
import type { ShardMap } from '../../../../src/shardctrl/index.js';
import { TIMEOUT_MS } from '../../cluster/admin-calls.js';
import { isAllWell, mapOf, order } from '../helpers/membership.js';
import type { Epilogue } from '../scenario.js';

const needsAll = ({ nodes, shards }: ShardMap): boolean =>
  shards.some(({ members }) => members.length === nodes.length);

export const neededNode: Epilogue = {
  name: 'needed node',
  likelihood: 0.25,
  async play(stage, random) {
    const map = mapOf(stage);
    if (!isAllWell(stage) || map.draining.length > 0 || !needsAll(map)) return;
    const { id } = random.pick(map.nodes);
    const taken = await order(stage, (admin) => admin.removeNode({ id }, TIMEOUT_MS));
    // Another node may have joined in the meantime.
    if (taken !== null && needsAll(mapOf(stage))) stage.fail(`${id} is drained, although a shard needs every node`);
  },
};
