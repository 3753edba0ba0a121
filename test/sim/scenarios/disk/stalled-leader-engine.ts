/**
 * Stalls the engine of a shard's leader while its log works. The node keeps sending heartbeats and committing entries,
 * so only the health check can make it unready and move its leadership.
 */
import { shardName } from '../../../../src/shardctrl/index.ts';
import type { SimEngine } from '../../../support/engine/sim-engine-handle.ts';
import { healthyShards } from '../helpers/healthy-shards.ts';
import { SlotWriter } from '../helpers/slot-writer.ts';
import type { Scenario } from '../scenario.ts';

/** The write is buffered for 1 s and then hangs for 5 s. The rest allows for the transfer and for slow clocks. */
const LIMIT_MS = 15_000;

export const stalledLeaderEngine: Scenario = {
  randomLabel: 'stalled leader engine',
  probability: 0.1,
  async play(context, random) {
    const { cluster, until, fail } = context;
    const shards = healthyShards(context, 3);
    if (shards.length === 0) return;
    const { id, slots, leader } = random.pick(shards);
    const writer = SlotWriter.into(context, slots, random);
    if (writer === null) return;
    const { replica } = leader;
    const engine = replica.engine as SimEngine;
    const isReady = (): boolean => cluster.node(leader.node).node?.admin.readiness().ready === true;
    engine.stall();
    const isWritten = await writer.put(leader.node, 'stalled engine', 100);
    // The controller may rebalance replicas at any time.
    const isHandled = !isWritten || (await until(() => replica.stopped || (!isReady() && !replica.isLeader), LIMIT_MS));
    engine.resume();
    if (!isHandled) fail(`${leader.node} is still ready or leads ${shardName(id)}, although its engine has stalled`);
  },
};
