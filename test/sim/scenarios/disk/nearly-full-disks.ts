/**
 * Marks some of a shard's disks as nearly full. It must accept puts exactly while a majority has space. Reads and
 * deletes must always work.
 */
import { shardName } from '../../../../src/shardctrl/index.js';
import type { SimRandom } from '../../../support/random.js';
import { areConnected } from '../../cluster/connections.js';
import { CALM_LIMIT_MS } from '../../cluster/run-context.js';
import type { SimNode } from '../../cluster/sim-node.js';
import {
  awaited,
  carryOut,
  get,
  put,
  remove,
  type ShardAtHand,
  send,
  shardsAtHand,
} from '../helpers/direct-requests.js';
import { membersOf } from '../helpers/membership.js';
import type { Epilogue, Stage } from '../scenario.js';

/** Nodes report their disk status once a second, possibly on a slow clock. */
const TOLD_MS = 1_300;
/** Long enough for several retries. */
const TIMEOUT_MS = 200;

export const nearlyFull: Epilogue = { name: 'nearly full', likelihood: 0.07, play };

async function play(stage: Stage, random: SimRandom): Promise<void> {
  const shards = shardsAtHand(stage);
  if (shards.length === 0) return;
  const shard = random.pick(shards);
  const { key, members } = shard;
  const hosts = members.map(({ id }) => id);
  if (!(await stage.until(() => areConnected(stage.network, hosts), CALM_LIMIT_MS)))
    return stage.fail(`members of ${shardName(shard.id)} did not reconnect`);
  // Test both sides of the threshold.
  const majority = Math.floor(members.length / 2) + 1;
  const withRoom = random.chance(0.7) ? majority - 1 : majority;
  const crowded = random.shuffle(members).slice(withRoom);
  for (const node of crowded) node.limitDisk(Number.POSITIVE_INFINITY, true);
  await stage.until(() => false, TOLD_MS);
  const when = `with space on ${withRoom} of the ${members.length} disks of ${shardName(shard.id)}`;
  if (withRoom < majority) await takesNoData(stage, shard, crowded, when);
  const taken = withRoom < majority ? [] : [put(key, 10)];
  await carryOut(stage, random.pick(members), [...taken, get(key), remove(key)], when);
  for (const node of crowded) node.limitDisk(Number.POSITIVE_INFINITY);
  // Let the new status propagate before the next scenario.
  await stage.until(() => false, TOLD_MS);
  await carryOut(stage, random.pick(members), [put(key, 10), remove(key)], 'after freeing space');
}

/** Checks that a put is rejected through every member. */
async function takesNoData(
  stage: Stage,
  { id, key, members }: ShardAtHand,
  crowded: readonly SimNode[],
  when: string,
): Promise<void> {
  const outcomes = await awaited(stage, Promise.all(members.map((node) => send(node, put(key, 10), TIMEOUT_MS))));
  // The controller may have added a member with space in the meantime.
  const hosts = membersOf(stage, id);
  const withRoom = hosts.filter((host) => !crowded.some((node) => node.id === host));
  if (2 * withRoom.length > hosts.length) return;
  if (outcomes?.some(({ kind }) => kind === 'stored')) stage.fail(`a put was accepted ${when}`);
}
