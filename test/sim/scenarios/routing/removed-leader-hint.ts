/**
 * Removes a shard's leader from the shard. Its node still responds but cannot name a successor, so a non-member that
 * has cached it as the leader must find the new one on its own.
 */
import { shardName } from '../../../../src/shardctrl/index.ts';
import { submitAdmin, TIMEOUT_MS } from '../../cluster/admin-calls.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { newestLeaderOf } from '../../invariants/invariant.ts';
import { keysOf } from '../helpers/client-requests.ts';
import { pickNonMember, requestOnce } from '../helpers/non-member.ts';
import type { Scenario } from '../scenario.ts';

export const removedLeaderHint: Scenario = {
  randomLabel: 'dismissed leader',
  probability: 0.15,
  async play(context, random) {
    const { cluster, fail, until } = context;
    const nonMember = pickNonMember(context, random);
    if (nonMember === null) return;
    const { node, shard } = nonMember;
    const keys = keysOf(shard, 'hearsay', random.int(1, 3));
    if (!(await requestOnce(context, node, 'PUT', keys, 'at first'))) return;
    const leader = newestLeaderOf(cluster.replicas(), shard.id)?.node;
    if (leader === undefined) return;
    const name = shardName(shard.id);
    if (
      !(await submitAdmin(context, (admin) => [
        admin.changeMembers({ id: name, add: [], remove: [leader] }, TIMEOUT_MS),
      ]))
    )
      return;
    if (!(await until(() => cluster.isSettled(), RECOVERY_TIMEOUT_MS)))
      return fail(`${leader} was not removed from ${name}: ${cluster.describe()}`);
    await requestOnce(context, node, 'PUT', keys, `after ${leader} has left it`);
  },
};
