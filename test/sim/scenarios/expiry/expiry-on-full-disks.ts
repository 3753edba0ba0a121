/**
 * All disks of a shard are full while a key's time runs out, so that it cannot commit that the key is gone. A second later nobody is told of it
 * all the same, by a read or a list (F64); and with room all goes on (F36).
 */
import type { KvStateMachine } from '../../../../src/kv/store/index.js';
import { SIM_EPOCH_MS } from '../../../support/clock.js';
import type { SimRandom } from '../../../support/random.js';
import type { SimNode } from '../../cluster/sim-node.js';
import { awaited, carryOut, contextOf, get, put, remove, send, shardsAtHand } from '../helpers/direct-requests.js';
import type { Epilogue, Stage } from '../scenario.js';

/** Longer than it takes to write the key, on disks that need 150 ms for each sync. */
const TTL_MS = 600;
/** README: "gone within a second of its time". */
const GONE_MS = 1_000;
/** Where any clock is further from true time nobody can tell when that is. */
const CLOCKS_OFF_MS = 100;
/** More than a log has set aside for what is to come. */
const FILLER_BYTES = 10_000;
const TIMEOUT_MS = 200;

export const overdueOnFullDisks: Epilogue = { name: 'overdue on full disks', likelihood: 0.1, play };

async function play(stage: Stage, random: SimRandom): Promise<void> {
  const shards = shardsAtHand(stage);
  if (shards.length === 0 || !keepsTime(stage)) return;
  const { key, members, otherKey } = random.pick(shards);
  const asked = random.pick(members);
  if (!(await carryOut(stage, asked, [put(key, 10, TTL_MS)], 'in calm'))) return;
  // Only now it shows what the leader stamps with.
  if (!keepsTime(stage)) return;
  // What a log gives back somebody else takes.
  for (const node of members) node.limitDisk(Number.NEGATIVE_INFINITY);
  void send(asked, put(otherKey, FILLER_BYTES), TIMEOUT_MS);
  await stage.until(() => false, TTL_MS + GONE_MS + 3 * CLOCKS_OFF_MS);
  const told = keepsTime(stage) ? await awaited(stage, Promise.all(members.map((node) => toldAt(node, key)))) : null;
  for (const how of told?.flat() ?? []) stage.fail(`more than ${GONE_MS} ms after its time a key is ${how}`);
  for (const node of members) node.limitDisk(Number.POSITIVE_INFINITY);
  await carryOut(stage, asked, [remove(otherKey), get(key)], 'with room again');
}

/** Those of the nodes, and what shards take for the time, which never goes back. */
function keepsTime({ cluster, scheduler }: Stage): boolean {
  const trueMs = SIM_EPOCH_MS + scheduler.nowMs;
  const isTrue = ({ clock }: SimNode): boolean => Math.abs((clock?.wallMs() ?? trueMs) - trueMs) <= CLOCKS_OFF_MS;
  const shards = cluster.replicas().flatMap(({ group, replica }) => (group === 0 ? [] : [replica.machine]));
  return (
    cluster.nodes.every(isTrue) &&
    shards.every((machine) => (machine as KvStateMachine).clockMs <= trueMs + CLOCKS_OFF_MS)
  );
}

/** The ways in which this node says that the key is there. */
async function toldAt(node: SimNode, key: Buffer): Promise<readonly string[]> {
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
