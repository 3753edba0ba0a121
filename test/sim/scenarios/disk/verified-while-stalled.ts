/**
 * Verifies a shard while a follower's engine is stalled and one key is rewritten. Different values are then in flight,
 * queued before the checkpoint and queued after it. Applying must see the newest, and verification the checkpoint's.
 */
import type { SimEngine } from '../../../support/sim-engine-handle.js';
import { CALM_LIMIT_MS } from '../../cluster/run-context.js';
import { FinalVerification } from '../../final-checks/final-verification.js';
import { wholeShards } from '../helpers/healthy-shards.js';
import { awaitOrder } from '../helpers/membership.js';
import { SlotWriter } from '../helpers/slot-writer.js';
import type { Epilogue } from '../scenario.js';

/** Too large for the row cache, which would hide where a row is read from. */
const VALUE_BYTES = 4_200;
/** Longer than the 32 ms write batching delay and the 100 ms state comparison interval. */
const REST_MS = 120;
const MARK_MS = 1_000;

export const verifiedWhileStalled: Epilogue = {
  name: 'verified while stalled',
  likelihood: 0.05,
  async play(stage, random) {
    const { cluster, until, fail } = stage;
    const shards = wholeShards(stage, 2);
    if (shards.length === 0) return;
    const { id, slots, leader, followers } = random.pick(shards);
    const writer = SlotWriter.into(stage, slots, random);
    if (writer === null) return;
    const write = async (): Promise<void> => {
      await writer.put(leader.node, 'stalled', VALUE_BYTES + random.int(0, 100));
      await until(() => false, REST_MS);
    };
    const engine = random.pick(followers).replica.engine as SimEngine;
    engine.stall();
    for (let writes = random.int(2, 3); writes > 0; writes--) await write();
    const node = cluster.node(leader.node);
    const verification = new FinalVerification({ node, plan: null, nodes: cluster.nodes, shards: [id] });
    const unmarked = leader.replica.lastIndex;
    verification.begin();
    await until(() => leader.replica.commit > unmarked, MARK_MS);
    await write();
    engine.resume();
    if (!(await until(() => verification.over, CALM_LIMIT_MS)))
      return fail('verification did not finish after the engine resumed');
    // The controller may rebalance replicas at any time.
    if (!(await awaitOrder(stage, 'an engine has stalled'))) return;
    // The node may still be running a verification from the fault phase.
    const wrong = verification.refused ? null : verification.verdict();
    if (wrong !== null && !verification.toBeRepeated) fail(`after an engine has stalled, ${wrong}`);
  },
};
