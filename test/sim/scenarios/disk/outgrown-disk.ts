/**
 * Keeps one member's disk full while its shard takes writes. The member must be removed, must not come back while the
 * disk is full, and the shard must regain its size afterwards without reusing the replica's id.
 */

import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { groupOf, hasReplicaOn, shardName } from '../../../../src/shardctrl/index.ts';
import { awaited, get, put, remove, send, sendAll, shardsWithKeys } from '../helpers/direct-requests.ts';
import { awaitSettled, isFaultTolerant, MIN_MEMBERS, mapOf } from '../helpers/membership.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

/** More than the log has preallocated. */
const VALUE_BYTES = 10_000;
const WRITE_INTERVAL_MS = 2_000;
/** The node's other shards may be given up first. */
const MAX_WRITES = 60;
const STAYS_AWAY_MS = 6_000;

export const outgrownDisk: Scenario = { randomLabel: 'outgrown disk', probability: 0.1, play };

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  const shards = shardsWithKeys(context).filter(({ members }) => members.length >= MIN_MEMBERS);
  if (shards.length === 0 || !isFaultTolerant(context)) return;
  const { id, key, members } = random.pick(shards);
  const [small, other] = random.shuffle(members);
  const entry = () => groupOf(mapOf(context), id)!;
  const { replica } = entry().members.find(({ node }) => node === small!.id)!;
  const isMember = (): boolean => entry().members.some((member) => member.replica === replica);
  const what = `the replica of ${shardName(id)} on the full disk of ${small!.id}`;

  small!.limitDisk(Number.NEGATIVE_INFINITY, true);
  for (let writes = 0; isMember(); writes++) {
    if (writes === MAX_WRITES) return context.fail(`${what} was not given up`);
    if ((await awaited(context, send(other!, put(key, VALUE_BYTES)))) === null) return;
    await context.until(() => !isMember(), WRITE_INTERVAL_MS);
  }
  if (await context.until(() => hasReplicaOn(entry(), small!.id), STAYS_AWAY_MS))
    return context.fail(`${what} came back`);
  await sendAll(context, other!, [put(key, 10), get(key), remove(key)], `without ${what}`);

  small!.limitDisk(Number.POSITIVE_INFINITY);
  if (!(await awaitSettled(context, `${what} was given up`))) return;
  if (entry().members.length < Math.min(members.length, entry().replicas) || isMember())
    context.fail(`${what} was not replaced by a new one`);
}
