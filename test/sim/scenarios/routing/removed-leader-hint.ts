/**
 * Removes a shard's leader from the shard. Its node still responds but cannot name a successor, so a non-member that
 * has cached it as the leader must find the new one on its own.
 */
import { shardName } from '../../../../src/shardctrl/index.js';
import { ask, TIMEOUT_MS } from '../../cluster/admin-calls.js';
import { CALM_LIMIT_MS } from '../../cluster/run-context.js';
import { newestLeaderOf } from '../../invariants/invariant.js';
import { keysOf } from '../helpers/client-requests.js';
import { askOnce, drawOutsider } from '../helpers/non-member.js';
import type { Epilogue } from '../scenario.js';

export const dismissedLeader: Epilogue = {
  name: 'dismissed leader',
  likelihood: 0.15,
  async play(stage, random) {
    const { cluster, fail, until } = stage;
    const outsider = drawOutsider(stage, random);
    if (outsider === null) return;
    const { node, shard } = outsider;
    const keys = keysOf(shard, 'hearsay', random.int(1, 3));
    if (!(await askOnce(stage, node, 'PUT', keys, 'in calm'))) return;
    const leader = newestLeaderOf(cluster.replicas(), shard.id)?.node;
    if (leader === undefined) return;
    const name = shardName(shard.id);
    if (!(await ask(stage, (admin) => [admin.changeMembers({ id: name, add: [], remove: [leader] }, TIMEOUT_MS)])))
      return;
    if (!(await until(() => cluster.inOrder(), CALM_LIMIT_MS)))
      return fail(`${leader} was not removed from ${name}: ${cluster.describe()}`);
    await askOnce(stage, node, 'PUT', keys, `after ${leader} has left it`);
  },
};
