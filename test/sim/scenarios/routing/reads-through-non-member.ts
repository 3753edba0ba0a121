/**
 * Reads through a non-member whose cached leader has crashed. It must find the new leader. In the fault phase, client
 * failover would hide a node that never does.
 */
import { newestLeaderOf } from '../../invariants/invariant.js';
import { keysOf } from '../helpers/client-requests.js';
import { askOnce, drawOutsider } from '../helpers/non-member.js';
import type { Epilogue } from '../scenario.js';

/** Several slots, because the choice of replica may depend on the slot. */
const KEYS = 12;

export const readsFromOutside: Epilogue = {
  name: 'reads from outside',
  likelihood: 0.2,
  async play(stage, random) {
    const { cluster } = stage;
    const outsider = drawOutsider(stage, random);
    if (outsider === null) return;
    const { node, shard } = outsider;
    const keys = keysOf(shard, 'outside', KEYS);
    if (!(await askOnce(stage, node, 'PUT', keys.slice(0, 1), 'in calm'))) return;
    const leader = newestLeaderOf(cluster.replicas(), shard.id)?.node;
    if (leader === undefined) return;
    cluster.node(leader).crash(random.pick(['kill', 'power-cut']));
    await askOnce(stage, node, 'GET', keys, `while ${leader} alone is down`);
  },
};
