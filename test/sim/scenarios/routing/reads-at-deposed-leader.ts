/**
 * Resumes a paused leader after its successor has acknowledged a write. Both reads and lists at the old leader must
 * reflect that write. The `deposed_leader_read` fault covers only reads.
 */

import type { QuorateClient } from '../../../../src/kv/client/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { complete, REQUEST_TIMEOUT_MS } from '../helpers/client-requests.ts';
import { pauseLeader, writeAtSuccessor } from '../helpers/depose-leader.ts';
import { healthyShards } from '../helpers/healthy-shards.ts';
import { SlotWriter } from '../helpers/slot-writer.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

export const readsAtDeposedLeader: Scenario = { randomLabel: 'a deposed leader is asked', probability: 0.1, play };

const NAME = 'news';
/** Long enough to respond from local state, too short to step down. */
const ISOLATION_MS = 200;

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  const { fail, http, network, scheduler } = context;
  const shards = healthyShards(context, 3);
  if (shards.length === 0) return;
  const shard = random.pick(shards);
  const writer = SlotWriter.into(context, shard.slots, random);
  if (writer === null) return;
  const { deposed, end } = pauseLeader(context, shard);
  const successor = await writeAtSuccessor(context, deposed, writer, NAME);
  const client = http.client({
    endpoints: [`http://${deposed.node}:80`],
    timeoutMs: REQUEST_TIMEOUT_MS,
    direct: false,
    random,
  });
  end();
  const missed = successor === null ? Promise.resolve([]) : misses(client, writer.key(NAME));
  const healTimer = scheduler.after(ISOLATION_MS, () => network.filterRaft(null));
  const [miss] = (await complete(context, `a read at deposed leader ${deposed.node}`, missed)) ?? [];
  healTimer.cancel();
  network.filterRaft(null);
  client.close();
  if (miss !== undefined) fail(`${writer.key(NAME)} was acknowledged, and ${miss} at ${deposed.node} lacks it`);
}

/** Reads and lists the key concurrently. Returns descriptions of the requests that missed it. */
async function misses(client: QuorateClient, key: string): Promise<string[]> {
  const isListed = async (keysOnly: boolean): Promise<boolean> => {
    for await (const item of client.list({ prefix: key, keysOnly })) if (`${item.key}` === key) return true;
    return false;
  };
  const shown = await Promise.all([client.get(key).then((found) => found !== null), isListed(false), isListed(true)]);
  return ['a read', 'a list', 'a list of keys'].filter((_, i) => !shown[i]);
}
