/** Helpers for sending client requests from a scenario and waiting for their results. */

import type { QuorateClient } from '../../../../src/kv/client/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { containsSlot, type ShardEntry, type ShardMap, slotOfKey } from '../../../../src/shardctrl/index.ts';
import { RECOVERY_TIMEOUT_MS, type RunContext } from '../../cluster/run-context.ts';
import type { ScenarioContext } from '../scenario.ts';

/** Enough for several elections. */
export const REQUEST_TIMEOUT_MS = 20_000;
/** Enough candidates for a shard with 5% of the slots to own a dozen. */
const NAMES = 300;

export const endpointsOf = ({ nodes }: ShardMap): string[] => nodes.map(({ id }) => `http://${id}:80`);

export const clientOf = ({ http }: ScenarioContext, map: ShardMap, random: SeededRandom): QuorateClient =>
  http.client({ endpoints: endpointsOf(map), timeoutMs: REQUEST_TIMEOUT_MS, direct: false, random });

/** Returns `count` keys that the shard owns, or fewer if it has very few slots. */
export function keysOf({ slots }: Pick<ShardEntry, 'slots'>, prefix: string, count: number): string[] {
  const keys: string[] = [];
  for (let i = 0; i < NAMES && keys.length < count; i++)
    if (containsSlot(slots, slotOfKey(Buffer.from(`${prefix}/${i}`)))) keys.push(`${prefix}/${i}`);
  return keys;
}

/** Advances time until `work` resolves. Fails the run and returns undefined if it rejects or times out. */
export async function complete<T>({ until, fail }: RunContext, what: string, work: Promise<T>): Promise<T | undefined> {
  const results: T[] = [];
  work.then(
    (result) => results.push(result),
    (error: Error) => fail(`${what} failed: ${error.message}`),
  );
  if (!(await until(() => results.length > 0, RECOVERY_TIMEOUT_MS))) fail(`${what} timed out`);
  return results[0];
}
