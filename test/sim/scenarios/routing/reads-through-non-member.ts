/**
 * Reads through a non-member whose cached leader has crashed. It must find the new leader. In the fault phase, client
 * failover would hide a node that never does.
 */
import { newestLeaderOf } from '../../invariants/invariant.ts';
import { keysOf } from '../helpers/client-requests.ts';
import { pickNonMember, requestOnce } from '../helpers/non-member.ts';
import type { Scenario } from '../scenario.ts';

/** Several slots, because the choice of replica may depend on the slot. */
const KEYS = 12;

export const readsThroughNonMember: Scenario = {
  randomLabel: 'reads from outside',
  probability: 0.2,
  async play(context, random) {
    const { cluster } = context;
    const nonMember = pickNonMember(context, random);
    if (nonMember === null) return;
    const { node, shard } = nonMember;
    const keys = keysOf(shard, 'outside', KEYS);
    if (!(await requestOnce(context, node, 'PUT', keys.slice(0, 1), 'at first'))) return;
    const leader = newestLeaderOf(cluster.replicas(), shard.id)?.node;
    if (leader === undefined) return;
    cluster.node(leader).crash(random.pick(['kill', 'power-cut']));
    await requestOnce(context, node, 'GET', keys, `while ${leader} alone is down`);
  },
};
