/**
 * Drops the first TimeoutNow messages of a node that is shutting down. It must keep retrying the leadership transfer.
 * The node gets a shorter election timeout, because by default one attempt uses all the time available.
 */

import { MessageType } from '../../../../src/raft/core/index.ts';
import type { Replica } from '../../../../src/raft/index.ts';
import { dropMessages } from '../../../support/transport/raft-frames.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import { groupName, newestLeaderOf } from '../../invariants/invariant.ts';
import { healthyShards } from '../helpers/healthy-shards.ts';
import { awaitSettled } from '../helpers/membership.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

/** Allows five attempts within the 2 s shutdown budget. */
const ELECTION_TIMEOUT_MS = 400;
const DROPPED_ATTEMPTS = 2;
/** Disks may need 150 ms for each vote. */
const TRANSFER_MS = 900;

export const lostTimeoutNow: Scenario = {
  randomLabel: 'lost orders',
  probability: 0.05,
  async play(context, random) {
    const { cluster } = context;
    const shards = healthyShards(context, 3);
    if (shards.length === 0) return;
    const { id, followers } = random.pick(shards);
    const node = cluster.node(random.pick(followers).node);
    node.crash('kill');
    node.start({ electionTimeoutMs: ELECTION_TIMEOUT_MS });
    if (!(await awaitSettled(context, `${node.id} restarted with a shorter election timeout`))) return;
    const replica = node.node!.host.get(id);
    if (replica !== undefined && (await makeLeader(context, node, replica)))
      await stopWithLostTransfers(context, node, replica);
    // Restore the default settings at the next start.
    node.crash('kill');
  },
};

function makeLeader({ cluster, until }: ScenarioContext, node: SimNode, replica: Replica): Promise<boolean> {
  const leader = newestLeaderOf(cluster.replicas(), replica.group);
  if (leader !== undefined) cluster.node(leader.node).clock!.run(() => leader.replica.transferLeader(node.id));
  return until(() => replica.isReadyLeader, TRANSFER_MS);
}

async function stopWithLostTransfers(
  { network, until, fail }: ScenarioContext,
  node: SimNode,
  replica: Replica,
): Promise<void> {
  const { group, term } = replica;
  let attempts = 0;
  network.filterRaft((frame, from) =>
    from === node.id
      ? dropMessages(frame, group, ({ type }) => type === MessageType.TimeoutNow && ++attempts <= DROPPED_ATTEMPTS)
      : frame,
  );
  node.stop(() => {});
  await until(() => !node.up, RECOVERY_TIMEOUT_MS);
  network.filterRaft(null);
  // A node that has just started may not have seen a healthy transferee yet.
  if (attempts > 0 && replica.role === 'leader' && replica.term === term)
    fail(`${node.id} stopped as leader of ${groupName(group)} after only ${attempts} transfer attempts`);
}
