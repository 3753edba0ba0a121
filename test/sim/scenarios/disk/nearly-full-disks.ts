/**
 * Marks some of a shard's disks as nearly full. It must accept puts exactly while a majority has space. Reads and
 * deletes must always work.
 */

import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { shardName } from '../../../../src/shardctrl/index.ts';
import { areConnected } from '../../cluster/connections.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import {
  awaited,
  get,
  put,
  remove,
  type ShardWithKeys,
  send,
  sendAll,
  shardsWithKeys,
} from '../helpers/direct-requests.ts';
import { membersOf } from '../helpers/membership.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

/** Nodes report their disk status once a second, possibly on a slow clock. */
const PROPAGATION_MS = 1_300;
/** Long enough for several retries. */
const TIMEOUT_MS = 200;

export const nearlyFullDisks: Scenario = { randomLabel: 'nearly full', probability: 0.07, play };

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  const shards = shardsWithKeys(context);
  if (shards.length === 0) return;
  const shard = random.pick(shards);
  const { key, members } = shard;
  const hosts = members.map(({ id }) => id);
  if (!(await context.until(() => areConnected(context.network, hosts), RECOVERY_TIMEOUT_MS)))
    return context.fail(`members of ${shardName(shard.id)} did not reconnect`);
  // Test both sides of the threshold.
  const majority = Math.floor(members.length / 2) + 1;
  const withSpace = random.chance(0.7) ? majority - 1 : majority;
  const full = random.shuffle(members).slice(withSpace);
  for (const node of full) node.limitDisk(Number.POSITIVE_INFINITY, true);
  await context.until(() => false, PROPAGATION_MS);
  const when = `with space on ${withSpace} of the ${members.length} disks of ${shardName(shard.id)}`;
  if (withSpace < majority) await checkPutsRejected(context, shard, full, when);
  const taken = withSpace < majority ? [] : [put(key, 10)];
  await sendAll(context, random.pick(members), [...taken, get(key), remove(key)], when);
  for (const node of full) node.limitDisk(Number.POSITIVE_INFINITY);
  // Let the new status propagate before the next scenario.
  await context.until(() => false, PROPAGATION_MS);
  await sendAll(context, random.pick(members), [put(key, 10), remove(key)], 'after freeing space');
}

/** Checks that a put is rejected through every member. */
async function checkPutsRejected(
  context: ScenarioContext,
  { id, key, members }: ShardWithKeys,
  full: readonly SimNode[],
  when: string,
): Promise<void> {
  const outcomes = await awaited(context, Promise.all(members.map((node) => send(node, put(key, 10), TIMEOUT_MS))));
  // The controller may have added a member with space in the meantime.
  const hosts = membersOf(context, id);
  const withSpace = hosts.filter((host) => !full.some((node) => node.id === host));
  if (2 * withSpace.length > hosts.length) return;
  if (outcomes?.some(({ kind }) => kind === 'stored')) context.fail(`a put was accepted ${when}`);
}
