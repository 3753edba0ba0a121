/**
 * As long as a majority of a shard is there, every node answers every read of it: also one without a replica, whose only word of the shard
 * names a leader that is gone. Amid faults clients turn to another node, and nobody sees that this one would never have answered.
 */
import { newestLeaderOf } from '../../invariants/invariant.js';
import { keysOf } from '../helpers/client-requests.js';
import { askOnce, drawOutsider } from '../helpers/non-member.js';
import type { Epilogue } from '../scenario.js';

/** Of as many slots: whom a node asks may depend on them. */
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
