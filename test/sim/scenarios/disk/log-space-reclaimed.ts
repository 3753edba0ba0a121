/**
 * One shard is written to until many segments are full, while other groups are idle. What those still need must not keep all segments on the
 * disks. And where one of them wakes up and compacts its log just while that is copied, nothing that it has forgotten comes back.
 * The ordinary load writes too little for the one; and amid it no time passes while a segment is copied.
 */
import type { KvRequest } from '../../../../src/kv/api/index.js';
import { RecordType, recordsOf } from '../../../../src/raft/log/segments/record-codec.js';
import type { ControllerStateMachine } from '../../../../src/shardctrl/index.js';
import type { DiskCopy } from '../../../support/disk.js';
import type { SimRandom } from '../../../support/random.js';
import { recoverFrom, SEGMENT_BYTES } from '../../../support/sim-log.js';
import { ask, TIMEOUT_MS } from '../../cluster/admin-calls.js';
import type { SimNode } from '../../cluster/sim-node.js';
import { isBatchAt } from '../../invariants/durability/synced-offset.js';
import { leaderOf } from '../../invariants/invariant.js';
import { carryOut, put, remove, type ShardAtHand, send, shardsAtHand } from '../helpers/direct-requests.js';
import type { Epilogue, Stage } from '../scenario.js';

/** Under a lower limit an idle shard keeps too little to be copied in steps; under a higher one a busy shard never compacts. */
const LOG_BYTES = { min: 4_000, max: 20_000 };
const FLOOD_SEGMENTS = 7;
/** A step of copying is over after one of them, where steps are small. */
const SLEEPER_BYTES = 1_024;
/** Twice what is needed and three segments may be wasted (segmented-log.ts); as many again for zeros ahead, and records of which only a part is needed. */
const WASTED_SEGMENTS = 6;
/** The most that is around an entry which was written alone: a batch and a record. */
const AROUND_BYTES = 128;
/** Many syncs of 150 ms. */
const TIDY_MS = 5_000;
/** Until followers have applied what was written, and their rows have it: only that is compacted, and only with the next write. */
const SETTLE_MS = 200;

export const busyAndIdle: Epilogue = { name: 'busy and idle', likelihood: 0.25, play };

async function play(stage: Stage, random: SimRandom): Promise<void> {
  const [busy, sleeper] = random.shuffle(shardsAtHand(stage));
  if (busy === undefined || sleeper === undefined) return;
  const { key, members } = busy;
  const node = members.find((member) => sleeper.members.includes(member));
  if (node === undefined || node.raft.snapshotLogBytes < LOG_BYTES.min || node.raft.snapshotLogBytes > LOG_BYTES.max)
    return;
  await lull(stage, sleeper, random);
  const flood = Array.from({ length: FLOOD_SEGMENTS }, () => put(key, SEGMENT_BYTES));
  // That a log is compacted goes to the disk with the write after that.
  const done = await inRounds(stage, random.pick(members), [flood, [put(key, 10)], [remove(key)]]);
  for (const member of sleeper.members) {
    member.logTap = null;
    member.slowLogDown(0);
  }
  if (!done || !(await carryOut(stage, node, [remove(sleeper.key)], 'in calm'))) return;
  await givesSpaceBack(stage, node, random);
  node.imaginePowerCut(random);
}

async function inRounds(stage: Stage, node: SimNode, rounds: readonly (readonly KvRequest[])[]): Promise<boolean> {
  for (const requests of rounds) {
    if (!(await carryOut(stage, node, requests, 'in calm'))) return false;
    await stage.until(() => false, SETTLE_MS);
  }
  return true;
}

/**
 * The shard's log is left with some small entries, beside one of the controller's, which keeps their segment when they are forgotten. As soon as
 * a log has copied the first of them, it slows down, and the shard gets a write that has it compact.
 */
async function lull(stage: Stage, { id, key, members }: ShardAtHand, random: SimRandom): Promise<void> {
  const asked = random.pick(members);
  const compacting = put(key, 2 * asked.raft.snapshotLogBytes);
  const count = Math.min(8, Math.floor(asked.raft.snapshotLogBytes / (SLEEPER_BYTES + AROUND_BYTES)));
  const small = Array.from({ length: count }, () => put(key, SLEEPER_BYTES));
  if (!(await inRounds(stage, asked, [[compacting], [put(key, 10)], small]))) return;
  const controller = leaderOf(stage.cluster.replicas(), 0)?.replica.machine as ControllerStateMachine | undefined;
  if (controller === undefined) return;
  const { rebuildAfter_ms: rebuildAfterMs } = controller.settings();
  await ask(stage, (admin) => [
    admin.changeSettings({ rebuild_after: rebuildAfterMs === null ? null : `${rebuildAfterMs}ms` }, TIMEOUT_MS),
  ]);
  for (const node of members) {
    node.logTap = (bytes, offset) => {
      if (!isBatchAt(bytes, offset) || copiesOf(id, bytes) !== 1) return;
      for (const member of members) member.logTap = null;
      // A follower may hear only with the next heartbeat that the write is committed.
      node.slowLogDown(random.between(30, 60));
      stage.scheduler.after(0, () => void send(asked, compacting));
    };
  }
}

/** How many records of the batch are copies of the group's entries. */
function copiesOf(group: number, batch: Uint8Array): number {
  const records = [...recordsOf(Buffer.from(batch.buffer, batch.byteOffset, batch.length))];
  return records.filter((record) => record.type === RecordType.Moved && record.group === group).length;
}

async function givesSpaceBack({ fail, until }: Stage, node: SimNode, random: SimRandom): Promise<void> {
  if (!(await until(() => waste(node.logFiles(), random) === null, TIDY_MS)))
    fail(`the log of ${node.id} ${waste(node.logFiles(), random)}`);
}

/** In words; null: it is within bounds. */
function waste(files: DiskCopy, random: SimRandom): string | null {
  const usedBytes = [...files.values()].reduce((sum, file) => sum + file.length, 0);
  const beyondBytes = usedBytes - WASTED_SEGMENTS * SEGMENT_BYTES;
  if (beyondBytes <= 0) return null;
  const entries = [...recoverFrom(files, random).values()].flatMap((group) => group.entries);
  const neededBytes = entries.reduce((sum, { data }) => sum + data.length + AROUND_BYTES, 0);
  if (beyondBytes <= 2 * neededBytes) return null;
  return `takes ${usedBytes} bytes of its disk, and its groups need ${neededBytes}`;
}
