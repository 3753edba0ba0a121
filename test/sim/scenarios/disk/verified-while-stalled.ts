/**
 * Verifies a shard while a follower's engine is stalled and one key is rewritten. Different values are then in flight,
 * queued before the checkpoint and queued after it. Applying must see the newest, and verification the checkpoint's.
 */
import type { SimEngine } from '../../../support/engine/sim-engine-handle.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { FinalVerification } from '../../final-checks/final-verification.ts';
import { healthyShards } from '../helpers/healthy-shards.ts';
import { awaitSettled } from '../helpers/membership.ts';
import { SlotWriter } from '../helpers/slot-writer.ts';
import type { Scenario } from '../scenario.ts';

/** Too large for the row cache, which would hide where a row is read from. */
const VALUE_BYTES = 4_200;
/** Longer than the 32 ms write batching delay and the 100 ms state comparison interval. */
const SETTLE_MS = 120;
const CHECKPOINT_MS = 1_000;

export const verifiedWhileStalled: Scenario = {
  randomLabel: 'verified while stalled',
  probability: 0.05,
  async play(context, random) {
    const { cluster, until, fail } = context;
    const shards = healthyShards(context, 2);
    if (shards.length === 0) return;
    const { id, slots, leader, followers } = random.pick(shards);
    const writer = SlotWriter.into(context, slots, random);
    if (writer === null) return;
    const write = async (): Promise<void> => {
      await writer.put(leader.node, 'stalled', VALUE_BYTES + random.int(0, 100));
      await until(() => false, SETTLE_MS);
    };
    const engine = random.pick(followers).replica.engine as SimEngine;
    engine.stall();
    for (let writes = random.int(2, 3); writes > 0; writes--) await write();
    const node = cluster.node(leader.node);
    const verification = new FinalVerification({ node, plan: null, nodes: cluster.nodes, shards: [id] });
    const beforeCheckpoint = leader.replica.lastIndex;
    verification.begin();
    await until(() => leader.replica.commit > beforeCheckpoint, CHECKPOINT_MS);
    await write();
    engine.resume();
    if (!(await until(() => verification.finished, RECOVERY_TIMEOUT_MS)))
      return fail('verification did not finish after the engine resumed');
    // The controller may rebalance replicas at any time.
    if (!(await awaitSettled(context, 'an engine has stalled'))) return;
    // The node may still be running a verification from the fault phase.
    const violation = verification.rejected ? null : verification.violation();
    if (violation !== null && !verification.needsRetry) fail(`after an engine has stalled, ${violation}`);
  },
};
