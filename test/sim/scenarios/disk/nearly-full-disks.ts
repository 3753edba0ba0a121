/**
 * Some of a shard's disks are nearly full. It takes data as long as a majority has room; else only deletions, and reads go on (F36). Amid faults
 * disks fill one at a time, and nobody can tell who has heard of it.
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

/** Nodes tell each other every second, by clocks that may be slow. */
const TOLD_MS = 1_300;
/** Who waits for room asks again several times meanwhile. */
const TIMEOUT_MS = 200;

export const nearlyFull: Epilogue = { name: 'nearly full', likelihood: 0.07, play };

async function play(stage: Stage, random: SimRandom): Promise<void> {
  const shards = shardsAtHand(stage);
  if (shards.length === 0) return;
  const shard = random.pick(shards);
  const { key, members } = shard;
  const hosts = members.map(({ id }) => id);
  if (!(await stage.until(() => areConnected(stage.network, hosts), CALM_LIMIT_MS)))
    return stage.fail(`in a calm cluster members of ${shardName(shard.id)} are not connected`);
  // On either side of the edge.
  const majority = Math.floor(members.length / 2) + 1;
  const withRoom = random.chance(0.7) ? majority - 1 : majority;
  const crowded = random.shuffle(members).slice(withRoom);
  for (const node of crowded) node.limitDisk(Number.POSITIVE_INFINITY, true);
  await stage.until(() => false, TOLD_MS);
  const when = `with room on ${withRoom} of the ${members.length} disks of ${shardName(shard.id)}`;
  if (withRoom < majority) await takesNoData(stage, shard, crowded, when);
  const taken = withRoom < majority ? [] : [put(key, 10)];
  await carryOut(stage, random.pick(members), [...taken, get(key), remove(key)], when);
  for (const node of crowded) node.limitDisk(Number.POSITIVE_INFINITY);
  // All are to hear of it before the next scene, too.
  await stage.until(() => false, TOLD_MS);
  await carryOut(stage, random.pick(members), [put(key, 10), remove(key)], 'with room again');
}

/** Neither from who asks the leader nor from who asks another. */
async function takesNoData(
  stage: Stage,
  { id, key, members }: ShardAtHand,
  crowded: readonly SimNode[],
  when: string,
): Promise<void> {
  const outcomes = await awaited(stage, Promise.all(members.map((node) => send(node, put(key, 10), TIMEOUT_MS))));
  // The controller may have given the shard a member with room meanwhile.
  const hosts = membersOf(stage, id);
  const withRoom = hosts.filter((host) => !crowded.some((node) => node.id === host));
  if (2 * withRoom.length > hosts.length) return;
  if (outcomes?.some(({ kind }) => kind === 'stored')) stage.fail(`${when} a put is taken`);
}
