/**
 * A follower receives a snapshot so slowly that the leader compacts its log several times meanwhile. It must catch up
 * after that one snapshot, while the writes continue.
 */
import { SnapshotReceiver } from '../../../../src/raft/runtime/snapshot/snapshot-receiver.ts';
import { dropMessages } from '../../../support/transport/raft-frames.ts';
import { spyOn, withSpies } from '../../common/spy.ts';
import { groupName } from '../../invariants/invariant.ts';
import { healthyShards } from '../helpers/healthy-shards.ts';
import { SlotWriter } from '../helpers/slot-writer.ts';
import type { Scenario } from '../scenario.ts';

const MAX_LOG_BYTES = 20_000;
/** Each value is as large as the log limit. The leader retains at least twice the size of these keys. */
const KEYS = 16;
const WRITES_DURING_SNAPSHOT = 6;
const MAX_WRITES = 60;
/** Slower than a follower whose disk needs 150 ms for each entry. */
const WRITE_INTERVAL_MS = 400;
/** After this long, the leader no longer retains entries for a silent follower. */
const SILENT_MS = 1_500;

export const catchUpUnderWrites: Scenario = {
  randomLabel: 'catch-up under writes',
  probability: 0.2,
  async play(context, random) {
    const { cluster, network, until, fail } = context;
    const shards = healthyShards(context, 3);
    if (shards.length === 0) return;
    const { id, slots, leader, followers } = random.pick(shards);
    const { snapshotLogBytes } = cluster.node(leader.node).raft;
    const writer = SlotWriter.into(context, slots, random);
    if (writer === null || snapshotLogBytes > MAX_LOG_BYTES) return;
    const { node, replica } = random.pick(followers);
    const { term, conf } = leader.replica;
    let writes = 0;
    const write = (): Promise<boolean> =>
      writer.put(leader.node, `catch-up${writes++ % KEYS}`, Math.max(1_000, snapshotLogBytes));

    network.filterRaft((frame, _from, to) => (to === node ? dropMessages(frame, id, () => true) : frame));
    await until(() => false, SILENT_MS);
    while (writes < KEYS) await write();
    network.filterRaft(null);

    const streams = new Set<number>();
    let hasCaughtUp = false;
    const holdLastFrame = spyOn(
      SnapshotReceiver.prototype,
      'onFrame',
      (onFrame) =>
        function (this: SnapshotReceiver, from, frame) {
          if (frame.group === id && frame.to === replica.id) streams.add(frame.stream);
          const isHeld = frame.group === id && frame.kind === 'end' && writes <= KEYS + WRITES_DURING_SNAPSHOT;
          if (!isHeld) onFrame.call(this, from, frame);
        },
    );
    await withSpies(async () => {
      while (!hasCaughtUp && writes < MAX_WRITES) {
        const { commit } = leader.replica;
        await write();
        await until(() => false, WRITE_INTERVAL_MS);
        hasCaughtUp = replica.applied >= commit;
      }
    }, [holdLastFrame]);
    // The controller may have moved the leadership or a replica.
    if (!leader.replica.isLeader || leader.replica.term !== term || leader.replica.conf !== conf) return;
    const snapshots = streams.size;
    if (!hasCaughtUp || snapshots > 1)
      fail(`${node} ${hasCaughtUp ? 'caught' : 'did not catch'} up in ${groupName(id)} with ${snapshots} snapshots`);
  },
};
