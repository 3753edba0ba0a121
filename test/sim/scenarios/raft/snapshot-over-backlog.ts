/**
 * A follower's engine is so far behind that committed entries wait for it; then the follower misses more than the log keeps, and is sent a
 * snapshot. What has waited is of before that, and it must go on from the snapshot as if nothing had (F7).
 *
 * It takes 16 MiB of rows to be so far behind, which would cost as much as a whole run: this engine is called saturated as soon as it stalls.
 */
import { MessageType } from '../../../../src/raft/core/index.js';
import type { StateEngine } from '../../../../src/raft/index.js';
import { AppliedState } from '../../../../src/raft/runtime/apply/applied-state.js';
import { without } from '../../../support/raft-frames.js';
import type { SimEngine } from '../../../support/sim-engine-handle.js';
import { CALM_LIMIT_MS } from '../../cluster/run-context.js';
import { type StandIn, withStandIns } from '../../common/spy.js';
import { nameOf, type ReplicaView } from '../../invariants/invariant.js';
import { wholeShards } from '../helpers/healthy-shards.js';
import { SlotWriter } from '../helpers/slot-writer.js';
import type { Epilogue, Stage } from '../scenario.js';

/** A leader keeps twice its limit for a follower, and forgets only what its rows have: so many writes of half the limit are enough. */
const WRITES_MAX = 10;
const LOG_BYTES_MAX = 20_000;
/** Disks may need 150 ms for each sync. */
const STEP_MS = 1_500;
/** Invariants compare the states of replicas every 100 ms. */
const COMPARED_MS = 150;

export const snapshotOverBacklog: Epilogue = {
  name: 'snapshot over backlog',
  likelihood: 0.1,
  async play(stage, random) {
    const { cluster, until, fail } = stage;
    const shards = wholeShards(stage, 3);
    if (shards.length === 0) return;
    const { id, slots, leader, followers } = random.pick(shards);
    const writer = SlotWriter.into(stage, slots, random);
    if (writer === null || cluster.node(leader.node).raft.snapshotLogBytes > LOG_BYTES_MAX) return;
    const follower = random.pick(followers);
    const { replica } = follower;
    const engine = replica.engine as SimEngine;
    engine.stall();
    await withStandIns(async () => {
      // With idempotency keys it would not show if they were applied once more.
      for (let writes = random.int(1, 3); writes > 0; writes--)
        await writer.put(leader.node, 'backlog', 10, { idempotencyKey: false });
      const { commit } = leader.replica;
      await until(() => replica.commit >= commit, STEP_MS);
      if (await leaveBehind(stage, leader, follower, writer)) await until(() => replica.engine !== engine, STEP_MS);
    }, [saturate(engine)]);
    engine.resume();
    await writer.put(leader.node, 'backlog', 10);
    const { commit } = leader.replica;
    if (!(await until(() => replica.applied >= commit, CALM_LIMIT_MS)))
      fail(`${follower.node} has applied ${replica.applied} of ${nameOf(id)} since its engine stalled, not ${commit}`);
    await until(() => false, COMPARED_MS);
  },
};

/** True: the leader has forgotten what the follower lacks. */
async function leaveBehind(
  { cluster, network }: Stage,
  leader: ReplicaView,
  { node, group, replica }: ReplicaView,
  writer: SlotWriter,
): Promise<boolean> {
  const sizeBytes = Math.ceil(cluster.node(leader.node).raft.snapshotLogBytes / 2);
  const isBehind = (): boolean => leader.replica.termAt(replica.lastIndex) === null;
  network.filterRaft((frame, _from, to) =>
    to === node ? without(frame, group, ({ type }) => type === MessageType.Append) : frame,
  );
  for (let writes = 0; writes < WRITES_MAX && !isBehind(); writes++)
    if (!(await writer.put(leader.node, 'backlog', sizeBytes))) break;
  network.filterRaft(null);
  return isBehind();
}

function saturate(engine: StateEngine): StandIn {
  const { prototype } = AppliedState;
  const original = Object.getOwnPropertyDescriptor(prototype, 'saturated')!;
  Object.defineProperty(prototype, 'saturated', {
    get(this: AppliedState): boolean {
      return this.engine === engine || original.get!.call(this) === true;
    },
  });
  return () => Object.defineProperty(prototype, 'saturated', original);
}
