/**
 * Resumes a paused leader after its successor has acknowledged a write. Both reads and lists at the old leader must
 * reflect that write. The `deposed_leader_read` fault covers only reads.
 */
import type { QuorateClient } from '../../../../src/kv/client/index.js';
import type { SimRandom } from '../../../support/random.js';
import { done, PATIENCE_MS } from '../helpers/client-requests.js';
import { overtake, standStill } from '../helpers/depose-leader.js';
import { wholeShards } from '../helpers/healthy-shards.js';
import { SlotWriter } from '../helpers/slot-writer.js';
import type { Epilogue, Stage } from '../scenario.js';

export const deposedLeaderIsAsked: Epilogue = { name: 'a deposed leader is asked', likelihood: 0.1, play };

const NAME = 'news';
/** Long enough to respond from local state, too short to step down. */
const UNTOLD_MS = 200;

async function play(stage: Stage, random: SimRandom): Promise<void> {
  const { fail, http, network, scheduler } = stage;
  const shards = wholeShards(stage, 3);
  if (shards.length === 0) return;
  const shard = random.pick(shards);
  const writer = SlotWriter.into(stage, shard.slots, random);
  if (writer === null) return;
  const { absent, end } = standStill(stage, shard);
  const successor = await overtake(stage, absent, writer, NAME);
  const client = http.client({
    endpoints: [`http://${absent.node}:80`],
    timeoutMs: PATIENCE_MS,
    direct: false,
    random,
  });
  end();
  const missed = successor === null ? Promise.resolve([]) : misses(client, writer.key(NAME));
  const told = scheduler.after(UNTOLD_MS, () => network.filterRaft(null));
  const [miss] = (await done(stage, `a read at deposed leader ${absent.node}`, missed)) ?? [];
  told.cancel();
  network.filterRaft(null);
  client.close();
  if (miss !== undefined) fail(`${writer.key(NAME)} was acknowledged, and ${miss} at ${absent.node} lacks it`);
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
