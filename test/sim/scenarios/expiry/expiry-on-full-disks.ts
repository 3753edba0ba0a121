/**
 * Lets a key expire while all disks of its shard are full, so the deletion cannot commit. Reads and lists must still
 * stop returning it, and the shard must recover once there is space.
 */

import type { KvStateMachine } from '../../../../src/kv/storage/store/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { SIM_EPOCH_MS } from '../../../support/clock.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import { awaited, contextOf, get, put, remove, send, sendAll, shardsWithKeys } from '../helpers/direct-requests.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

/** Longer than the write takes on disks with 150 ms syncs. */
const TTL_MS = 600;
/** The documented limit: a key is gone within a second of its expiry. */
const GONE_MS = 1_000;
/** The scenario is skipped if any clock is off by more than this. */
const CLOCKS_OFF_MS = 100;
/** More than the log has preallocated. */
const FILLER_BYTES = 10_000;
const TIMEOUT_MS = 200;

export const expiryOnFullDisks: Scenario = { randomLabel: 'overdue on full disks', probability: 0.1, play };

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  const shards = shardsWithKeys(context);
  if (shards.length === 0 || !clocksAreAccurate(context)) return;
  const { key, members, otherKey } = random.pick(shards);
  const entryNode = random.pick(members);
  if (!(await sendAll(context, entryNode, [put(key, 10, TTL_MS)], 'without faults'))) return;
  // Only a write reveals the leader's timestamps.
  if (!clocksAreAccurate(context)) return;
  // Keep the disk full even if the log frees space.
  for (const node of members) node.limitDisk(Number.NEGATIVE_INFINITY);
  void send(entryNode, put(otherKey, FILLER_BYTES), TIMEOUT_MS);
  await context.until(() => false, TTL_MS + GONE_MS + 3 * CLOCKS_OFF_MS);
  const sightings = clocksAreAccurate(context)
    ? await awaited(context, Promise.all(members.map((node) => sightingsAt(node, key))))
    : null;
  for (const how of sightings?.flat() ?? []) context.fail(`a key was ${how} more than ${GONE_MS} ms after it expired`);
  for (const node of members) node.limitDisk(Number.POSITIVE_INFINITY);
  await sendAll(context, entryNode, [remove(otherKey), get(key)], 'after freeing space');
}

/** True if all wall clocks are accurate and no shard's clock is ahead. */
function clocksAreAccurate({ cluster, scheduler }: ScenarioContext): boolean {
  const trueMs = SIM_EPOCH_MS + scheduler.nowMs;
  const isAccurate = ({ clock }: SimNode): boolean => Math.abs((clock?.wallMs() ?? trueMs) - trueMs) <= CLOCKS_OFF_MS;
  const shards = cluster.replicas().flatMap(({ group, replica }) => (group === 0 ? [] : [replica.machine]));
  return (
    cluster.nodes.every(isAccurate) &&
    shards.every((machine) => (machine as KvStateMachine).clockMs <= trueMs + CLOCKS_OFF_MS)
  );
}

/** Describes the requests to this node that return the key. */
async function sightingsAt(node: SimNode, key: Buffer): Promise<readonly string[]> {
  const range = { start: key, end: Buffer.concat([key, Buffer.alloc(1)]), limit: 1, keysOnly: true };
  const [read, list] = await Promise.all([
    send(node, get(key), TIMEOUT_MS),
    node.node!.kv.list(
      { kind: 'list', ...range, consistency: 'linearizable', maxStalenessMs: null },
      contextOf(TIMEOUT_MS),
    ),
  ]);
  return [
    ...(read.kind === 'found' ? [`read at ${node.id}`] : []),
    ...(list.kind === 'page' && list.items.length > 0 ? [`listed at ${node.id}`] : []),
  ];
}
