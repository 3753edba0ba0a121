/** Checks that a drain is rejected if a shard needs every node, since it could never finish. */
import type { ShardMap } from '../../../../src/shardctrl/index.ts';
import { TIMEOUT_MS } from '../../cluster/admin-calls.ts';
import { isFaultTolerant, mapOf, tryAdmin } from '../helpers/membership.ts';
import type { Scenario } from '../scenario.ts';

const needsAll = ({ nodes, shards }: ShardMap): boolean =>
  shards.some(({ members }) => members.length === nodes.length);

export const drainOfRequiredNode: Scenario = {
  randomLabel: 'needed node',
  probability: 0.25,
  async play(context, random) {
    const map = mapOf(context);
    if (!isFaultTolerant(context) || map.draining.length > 0 || !needsAll(map)) return;
    const { id } = random.pick(map.nodes);
    const taken = await tryAdmin(context, (admin) => admin.removeNode({ id }, TIMEOUT_MS));
    // Another node may have joined in the meantime.
    if (taken !== null && needsAll(mapOf(context))) context.fail(`${id} is drained, although a shard needs every node`);
  },
};
