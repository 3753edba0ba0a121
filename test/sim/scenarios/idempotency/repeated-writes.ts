/**
 * Performs a write with each possible outcome, then repeats them all with the same idempotency keys after the key has
 * changed. Each must return its original response.
 */
import { type QuorateClient, QuorateError } from '../../../../src/kv/client/index.ts';
import { clientOf, complete } from '../helpers/client-requests.ts';
import { healthyMap } from '../helpers/healthy-map.ts';
import type { Scenario } from '../scenario.ts';

const KEY = 'repeated/key';
const NO_REVISION = '999999999';

type Write = (client: QuorateClient, idempotencyKey: string) => Promise<unknown>;

const WRITES: Readonly<Record<string, Write>> = {
  'delete-of-nothing': (client, idempotencyKey) => client.delete(KEY, { idempotencyKey }),
  'condition-on-nothing': (client, idempotencyKey) => client.put(KEY, 'a', { idempotencyKey, ifMatch: NO_REVISION }),
  creation: (client, idempotencyKey) => client.put(KEY, 'b', { idempotencyKey }),
  'failed-condition': (client, idempotencyKey) => client.put(KEY, 'c', { idempotencyKey, ifNoneMatch: '*' }),
  delete: (client, idempotencyKey) => client.delete(KEY, { idempotencyKey }),
  'second-creation': (client, idempotencyKey) => client.put(KEY, 'd', { idempotencyKey }),
  replacement: (client, idempotencyKey) => client.put(KEY, 'e', { idempotencyKey }),
};

export const repeatedWrites: Scenario = {
  randomLabel: 'repeated writes',
  probability: 0.25,
  async play(context, random) {
    const map = healthyMap(context);
    if (map === null) return;
    const client = clientOf(context, map, random);
    const first = await complete(context, 'a write of each outcome', runWrites(client));
    const again = first && (await complete(context, 'repeating these writes', runWrites(client)));
    client.close();
    const other = again?.findIndex((result, i) => result !== first?.[i]) ?? -1;
    if (other >= 0) context.fail(`a repeated write returned ${again?.[other]}, originally ${first?.[other]}`);
  },
};

async function runWrites(client: QuorateClient): Promise<string[]> {
  const results: string[] = [];
  for (const [name, write] of Object.entries(WRITES)) {
    const result = await write(client, name).catch((error: unknown) => {
      if (error instanceof QuorateError && error.code === 'precondition_failed')
        return { found: error.problem.revision };
      throw error;
    });
    // The slot may have moved in between.
    results.push(`${name}: ${JSON.stringify(result, (field, value) => (field === 'shard' ? undefined : value))}`);
  }
  return results;
}
