/**
 * Performs a write with each possible outcome, then repeats them all with the same idempotency keys after the key has
 * changed. Each must return its original response.
 */
import { type QuorateClient, QuorateError } from '../../../../src/kv/client/index.js';
import { clientOf, done } from '../helpers/client-requests.js';
import { unharmedMap } from '../helpers/healthy-map.js';
import type { Epilogue } from '../scenario.js';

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

export const repeatedWrites: Epilogue = {
  name: 'repeated writes',
  likelihood: 0.25,
  async play(stage, random) {
    const map = unharmedMap(stage);
    if (map === null) return;
    const client = clientOf(stage, map, random);
    const first = await done(stage, 'a write of each outcome', answersOf(client));
    const again = first && (await done(stage, 'repeating these writes', answersOf(client)));
    client.close();
    const other = again?.findIndex((answer, i) => answer !== first?.[i]) ?? -1;
    if (other >= 0) stage.fail(`a repeated write returned ${again?.[other]}, originally ${first?.[other]}`);
  },
};

async function answersOf(client: QuorateClient): Promise<string[]> {
  const answers: string[] = [];
  for (const [name, write] of Object.entries(WRITES)) {
    const answer = await write(client, name).catch((error: unknown) => {
      if (error instanceof QuorateError && error.code === 'precondition_failed')
        return { found: error.problem.revision };
      throw error;
    });
    // The slot may have moved in between.
    answers.push(`${name}: ${JSON.stringify(answer, (field, value) => (field === 'shard' ? undefined : value))}`);
  }
  return answers;
}
