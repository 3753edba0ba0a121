/**
 * Drops the first TimeoutNow messages of a node that is shutting down. It must keep retrying the leadership transfer.
 * The node gets a shorter election timeout, because by default one attempt uses all the time available.
 */

import { MessageType } from '../../../../src/raft/core/index.js';
import type { Replica } from '../../../../src/raft/index.js';
import { without } from '../../../support/raft-frames.js';
import { CALM_LIMIT_MS } from '../../cluster/run-context.js';
import type { SimNode } from '../../cluster/sim-node.js';
import { nameOf, newestLeaderOf } from '../../invariants/invariant.js';
import { wholeShards } from '../helpers/healthy-shards.js';
import { awaitOrder } from '../helpers/membership.js';
import type { Epilogue, Stage } from '../scenario.js';

/** Allows five attempts within the 2 s shutdown budget. */
const ELECTION_TIMEOUT_MS = 400;
const ORDERS_LOST = 2;
/** Disks may need 150 ms for each vote. */
const HAND_OVER_MS = 900;

export const lostOrders: Epilogue = {
  name: 'lost orders',
  likelihood: 0.05,
  async play(stage, random) {
    const { cluster } = stage;
    const shards = wholeShards(stage, 3);
    if (shards.length === 0) return;
    const { id, followers } = random.pick(shards);
    const node = cluster.node(random.pick(followers).node);
    node.crash('kill');
    node.start({ electionTimeoutMs: ELECTION_TIMEOUT_MS });
    if (!(await awaitOrder(stage, `${node.id} restarted with a shorter election timeout`))) return;
    const replica = node.node!.host.get(id);
    if (replica !== undefined && (await takeOffice(stage, node, replica))) await stopUnheard(stage, node, replica);
    // Restore the default settings at the next start.
    node.crash('kill');
  },
};

function takeOffice({ cluster, until }: Stage, node: SimNode, replica: Replica): Promise<boolean> {
  const leader = newestLeaderOf(cluster.replicas(), replica.group);
  if (leader !== undefined) cluster.node(leader.node).clock!.run(() => leader.replica.transferLeader(node.id));
  return until(() => replica.isReadyLeader, HAND_OVER_MS);
}

async function stopUnheard({ network, until, fail }: Stage, node: SimNode, replica: Replica): Promise<void> {
  const { group, term } = replica;
  let orders = 0;
  network.filterRaft((frame, from) =>
    from === node.id
      ? without(frame, group, ({ type }) => type === MessageType.TimeoutNow && ++orders <= ORDERS_LOST)
      : frame,
  );
  node.stop(() => {});
  await until(() => !node.up, CALM_LIMIT_MS);
  network.filterRaft(null);
  // A node that has just started may not have seen a healthy transferee yet.
  if (orders > 0 && replica.role === 'leader' && replica.term === term)
    fail(`${node.id} stopped as leader of ${nameOf(group)} after only ${orders} transfer attempts`);
}
