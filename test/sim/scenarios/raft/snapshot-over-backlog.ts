/**
 * Sends a snapshot to a follower whose committed entries are queued behind a stalled engine. It must discard that
 * backlog and continue from the snapshot. A real backlog takes 16 MiB, so the engine is made to report saturation.
 */
import { MessageType } from '../../../../src/raft/core/index.ts';
import type { StateEngine } from '../../../../src/raft/index.ts';
import { AppliedState } from '../../../../src/raft/runtime/apply/applied-state.ts';
import type { SimEngine } from '../../../support/engine/sim-engine-handle.ts';
import { dropMessages } from '../../../support/transport/raft-frames.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { type Spy, withSpies } from '../../common/spy.ts';
import { groupName, type ReplicaView } from '../../invariants/invariant.ts';
import { healthyShards } from '../helpers/healthy-shards.ts';
import { SlotWriter } from '../helpers/slot-writer.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

/** A leader keeps less than twice its log limit in memory, so this many writes of half the limit force a snapshot. */
const MAX_WRITES = 10;
const MAX_LOG_BYTES = 20_000;
/** Disks may need 150 ms for each sync. */
const STEP_MS = 1_500;
/** Invariants compare the states of replicas every 100 ms. */
const COMPARED_MS = 150;

export const snapshotOverBacklog: Scenario = {
  randomLabel: 'snapshot over backlog',
  probability: 0.1,
  async play(context, random) {
    const { cluster, until, fail } = context;
    const shards = healthyShards(context, 3);
    if (shards.length === 0) return;
    const { id, slots, leader, followers } = random.pick(shards);
    const writer = SlotWriter.into(context, slots, random);
    if (writer === null || cluster.node(leader.node).raft.snapshotLogBytes > MAX_LOG_BYTES) return;
    const follower = random.pick(followers);
    const { replica } = follower;
    const engine = replica.engine as SimEngine;
    const log = cluster.node(leader.node).log!;
    engine.stall();
    log.losesRetained = true;
    await withSpies(async () => {
      // Idempotency keys would hide a second application.
      for (let writes = random.int(1, 3); writes > 0; writes--)
        await writer.put(leader.node, 'backlog', 10, { idempotencyKey: false });
      const { commit } = leader.replica;
      await until(() => replica.commit >= commit, STEP_MS);
      if (await leaveBehind(context, leader, follower, writer)) await until(() => replica.engine !== engine, STEP_MS);
    }, [saturate(engine)]);
    engine.resume();
    log.losesRetained = false;
    await writer.put(leader.node, 'backlog', 10);
    const { commit } = leader.replica;
    if (!(await until(() => replica.applied >= commit, RECOVERY_TIMEOUT_MS)))
      fail(
        `${follower.node} has applied ${replica.applied} of ${groupName(id)} since its engine stalled, not ${commit}`,
      );
    await until(() => false, COMPARED_MS);
  },
};

/** Drops Appends to the follower and writes until it needs a snapshot. Returns true on success. */
async function leaveBehind(
  { cluster, network }: ScenarioContext,
  leader: ReplicaView,
  { node, group, replica }: ReplicaView,
  writer: SlotWriter,
): Promise<boolean> {
  const sizeBytes = Math.ceil(cluster.node(leader.node).raft.snapshotLogBytes / 2);
  const isBehind = (): boolean => leader.replica.termAt(replica.lastIndex) === null;
  network.filterRaft((frame, _from, to) =>
    to === node ? dropMessages(frame, group, ({ type }) => type === MessageType.Append) : frame,
  );
  for (let writes = 0; writes < MAX_WRITES && !isBehind(); writes++)
    if (!(await writer.put(leader.node, 'backlog', sizeBytes))) break;
  network.filterRaft(null);
  return isBehind();
}

function saturate(engine: StateEngine): Spy {
  const { prototype } = AppliedState;
  const getter: keyof AppliedState = 'saturated';
  const original = Object.getOwnPropertyDescriptor(prototype, getter)!;
  Object.defineProperty(prototype, getter, {
    get(this: AppliedState): boolean {
      return this.engine === engine || original.get!.call(this) === true;
    },
  });
  return () => Object.defineProperty(prototype, getter, original);
}
