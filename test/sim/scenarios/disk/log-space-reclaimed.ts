/**
 * Fills many log segments from one shard while other groups are idle. The idle groups' entries must not pin all
 * segments on disk. If an idle group compacts while its entries are being copied, the compacted entries must not
 * return.
 */
import type { KvRequest } from '../../../../src/kv/api/index.ts';
import { RecordType, recordsOf } from '../../../../src/raft/log/segments/record-codec.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { ControllerStateMachine } from '../../../../src/shardctrl/index.ts';
import type { DiskCopy } from '../../../support/disk.ts';
import { recoverFrom, SEGMENT_BYTES } from '../../../support/sim-log.ts';
import { submitAdmin, TIMEOUT_MS } from '../../cluster/admin-calls.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import { isBatchAt } from '../../invariants/durability/synced-offset.ts';
import { leaderOf } from '../../invariants/invariant.ts';
import { put, remove, type ShardWithKeys, send, sendAll, shardsWithKeys } from '../helpers/direct-requests.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

/** Below this range an idle shard has too little to copy in several steps; above it a busy shard never compacts. */
const LOG_BYTES = { min: 4_000, max: 20_000 };
const FLOOD_SEGMENTS = 7;
/** One such entry fills a small copy step. */
const IDLE_ENTRY_BYTES = 1_024;
/** The log may waste three segments; three more allow for zero fill and partly live records. */
const WASTED_SEGMENTS = 6;
/** Maximum batch and record overhead of an entry. */
const ENTRY_OVERHEAD_BYTES = 128;
/** Allows for many 150 ms syncs. */
const CLEANUP_MS = 5_000;
/** Time for followers to apply the writes, so that the next write can compact them. */
const SETTLE_MS = 200;

export const logSpaceReclaimed: Scenario = { randomLabel: 'busy and idle', probability: 0.25, play };

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  const [busy, idle] = random.shuffle(shardsWithKeys(context));
  if (busy === undefined || idle === undefined) return;
  const { key, members } = busy;
  const node = members.find((member) => idle.members.includes(member));
  if (node === undefined || node.raft.snapshotLogBytes < LOG_BYTES.min || node.raft.snapshotLogBytes > LOG_BYTES.max)
    return;
  await prepareIdleShard(context, idle, random);
  const flood = Array.from({ length: FLOOD_SEGMENTS }, () => put(key, SEGMENT_BYTES));
  // A compaction is persisted with the following write.
  const done = await inRounds(context, random.pick(members), [flood, [put(key, 10)], [remove(key)]]);
  for (const member of idle.members) {
    member.onLogWrite = null;
    member.setLogStepDelay(0);
  }
  if (!done || !(await sendAll(context, node, [remove(idle.key)], 'without faults'))) return;
  await checkSpaceReclaimed(context, node, random);
  node.checkPowerCutOnCopy(random);
}

async function inRounds(
  context: ScenarioContext,
  node: SimNode,
  rounds: readonly (readonly KvRequest[])[],
): Promise<boolean> {
  for (const requests of rounds) {
    if (!(await sendAll(context, node, requests, 'without faults'))) return false;
    await context.until(() => false, SETTLE_MS);
  }
  return true;
}

/**
 * Leaves small entries in the shard's log, next to a controller entry that keeps their segment alive. When a log copies
 * the first of them, slows that log down and triggers a compaction of the shard.
 */
async function prepareIdleShard(
  context: ScenarioContext,
  { id, key, members }: ShardWithKeys,
  random: SeededRandom,
): Promise<void> {
  const entryNode = random.pick(members);
  const compacting = put(key, 2 * entryNode.raft.snapshotLogBytes);
  const count = Math.min(8, Math.floor(entryNode.raft.snapshotLogBytes / (IDLE_ENTRY_BYTES + ENTRY_OVERHEAD_BYTES)));
  const small = Array.from({ length: count }, () => put(key, IDLE_ENTRY_BYTES));
  if (!(await inRounds(context, entryNode, [[compacting], [put(key, 10)], small]))) return;
  const controller = leaderOf(context.cluster.replicas(), 0)?.replica.machine as ControllerStateMachine | undefined;
  if (controller === undefined) return;
  const { rebuildAfterMs } = controller.settings();
  await submitAdmin(context, (admin) => [
    admin.changeSettings({ rebuild_after: rebuildAfterMs === null ? null : `${rebuildAfterMs}ms` }, TIMEOUT_MS),
  ]);
  for (const node of members) {
    node.onLogWrite = (bytes, offset) => {
      if (!isBatchAt(bytes, offset) || copiesOf(id, bytes) !== 1) return;
      for (const member of members) member.onLogWrite = null;
      // A follower may not learn of the commit until the next heartbeat.
      node.setLogStepDelay(random.between(30, 60));
      context.scheduler.after(0, () => void send(entryNode, compacting));
    };
  }
}

/** Counts the records in the batch that are copies of the group's entries. */
function copiesOf(group: number, batch: Uint8Array): number {
  const records = [...recordsOf(Buffer.from(batch.buffer, batch.byteOffset, batch.length))];
  return records.filter((record) => record.type === RecordType.Moved && record.group === group).length;
}

async function checkSpaceReclaimed(
  { fail, until }: ScenarioContext,
  node: SimNode,
  random: SeededRandom,
): Promise<void> {
  if (!(await until(() => waste(node.logFiles(), random) === null, CLEANUP_MS)))
    fail(`the log of ${node.id} ${waste(node.logFiles(), random)}`);
}

/** Describes excessive disk usage, or returns null. */
function waste(files: DiskCopy, random: SeededRandom): string | null {
  const usedBytes = [...files.values()].reduce((sum, file) => sum + file.length, 0);
  const beyondBytes = usedBytes - WASTED_SEGMENTS * SEGMENT_BYTES;
  if (beyondBytes <= 0) return null;
  const entries = [...recoverFrom(files, random).values()].flatMap((group) => group.entries);
  const neededBytes = entries.reduce((sum, { data }) => sum + data.length + ENTRY_OVERHEAD_BYTES, 0);
  if (beyondBytes <= 2 * neededBytes) return null;
  return `takes ${usedBytes} bytes of its disk, and its groups need ${neededBytes}`;
}
