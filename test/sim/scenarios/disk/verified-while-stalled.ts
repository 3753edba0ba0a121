/**
 * A follower's engine takes nothing in for a while, and amid writes of the same keys its shard is verified. So a row is on its way into the
 * engine, waits before the mark, and waits behind it, with another value each: whoever applies must find the newest (F31), and the
 * verification the one of the mark. The first is judged by the invariants, for which replicas are equal at equal indexes.
 */
import type { SimEngine } from '../../../support/sim-engine-handle.js';
import { CALM_LIMIT_MS } from '../../cluster/run-context.js';
import { FinalVerification } from '../../final-checks/final-verification.js';
import { wholeShards } from '../helpers/healthy-shards.js';
import { awaitOrder } from '../helpers/membership.js';
import { SlotWriter } from '../helpers/slot-writer.js';
import type { Epilogue } from '../scenario.js';

/** Too large for the cache of rows, which would hide where they are found. */
const VALUE_BYTES = 4_200;
/** Rows gather for 32 ms before they are written; and invariants look at states every 100 ms. */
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
      return fail('a verification goes on although no engine stalls any more');
    // The controller evens out replicas at any time.
    if (!(await awaitOrder(stage, 'an engine has stalled'))) return;
    // This node may still be at one that was asked for amid the faults.
    const wrong = verification.refused ? null : verification.verdict();
    if (wrong !== null && !verification.toBeRepeated) fail(`after an engine has stalled, ${wrong}`);
  },
};
