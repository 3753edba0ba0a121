/** How an epilogue has clients ask for something, and waits for what comes of it. */
import type { QuorateClient } from '../../../../src/kv/client/index.js';
import { containsSlot, type ShardEntry, type ShardMap, slotOfKey } from '../../../../src/shardctrl/index.js';
import type { SimRandom } from '../../../support/random.js';
import { CALM_LIMIT_MS, type Run } from '../../cluster/run-context.js';
import type { Stage } from '../scenario.js';

/** Enough for several elections. */
export const PATIENCE_MS = 20_000;
/** Of so many names a dozen are in a shard that has a twentieth of the slots. */
const NAMES = 300;

export const endpointsOf = ({ nodes }: ShardMap): string[] => nodes.map(({ id }) => `http://${id}:80`);

export const clientOf = ({ http }: Stage, map: ShardMap, random: SimRandom): QuorateClient =>
  http.client({ endpoints: endpointsOf(map), timeoutMs: PATIENCE_MS, direct: false, random });

/** So many keys of the shard; fewer where it has hardly any slots. */
export function keysOf({ slots }: Pick<ShardEntry, 'slots'>, prefix: string, count: number): string[] {
  const keys: string[] = [];
  for (let i = 0; i < NAMES && keys.length < count; i++)
    if (containsSlot(slots, slotOfKey(Buffer.from(`${prefix}/${i}`)))) keys.push(`${prefix}/${i}`);
  return keys;
}

/** Lets time go by until `what` is done. undefined: it is not, and the run has failed. */
export async function done<T>({ until, fail }: Run, what: string, work: Promise<T>): Promise<T | undefined> {
  const results: T[] = [];
  work.then(
    (result) => results.push(result),
    (error: Error) => fail(`${what} has failed: ${error.message}`),
  );
  if (!(await until(() => results.length > 0, CALM_LIMIT_MS))) fail(`${what} has no end`);
  return results[0];
}
