/** The standard data set, with 16-byte keys and random 100-byte values, and uniform load on it. */
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { jsonOf, rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import { httpRequest, type LoadOptions, withLoad } from './http-load.ts';

const VALUE_BYTES = 100;
/** Far larger than a storage block, so that values do not compress. */
const POOL = randomBytes(3 << 20).toString('base64');
const BATCH_OPS = 1_000;
const BATCH_VALUE_BYTES = 512 * 1024;
const BATCH_WRITERS = 6;
const OVERLOADED = 429;

type Target = Pick<LoadOptions, 'endpoints'>;

export const READ_SHARES = { PUT: 0, GET: 1 };
export const CLIENTS = 64;
/** Enough that a request rarely waits for an earlier one on its connection. */
const SCHEDULED_CLIENTS = 256;

const randomBelow = (limit: number): number => Math.floor(Math.random() * limit);
/** The Go generator uses the same keys. */
const keyAt = (index: number): string => `k${String(index).padStart(15, '0')}`;
export const randomKey = (keys: number): string => keyAt(randomBelow(keys));

export function randomValue(bytes = VALUE_BYTES): string {
  const start = randomBelow(POOL.length - bytes);
  return POOL.slice(start, start + bytes);
}

const put = (key: string, valueBytes?: number): Buffer => httpRequest(`PUT /v1/kv/${key}`, randomValue(valueBytes));

/** Reads and writes of random keys through all current nodes, as fast as they respond. */
export const uniformLoad = (
  { endpoints }: Target,
  keys: number,
  readShare = 0.5,
  valueBytes = VALUE_BYTES,
): LoadOptions => ({
  endpoints,
  connections: CLIENTS,
  request: () =>
    Math.random() < readShare ? httpRequest(`GET /v1/kv/${randomKey(keys)}`) : put(randomKey(keys), valueBytes),
});

/** The same load at `rate` requests per second. */
export const scheduled = (load: LoadOptions, rate: number): LoadOptions => ({
  ...load,
  rate,
  connections: Math.min(SCHEDULED_CLIENTS, Math.ceil(rate)),
});

/** Writes the keys from index `first` up to `end` in batches. */
export async function fill({ endpoints }: Target, end: number, first = 0, valueBytes = VALUE_BYTES): Promise<void> {
  const batchOps = Math.min(BATCH_OPS, Math.ceil(BATCH_VALUE_BYTES / valueBytes));
  let next = first;
  const writer = async (endpoint: string): Promise<void> => {
    while (next < end) {
      await putAll(
        endpoint,
        Array.from({ length: Math.min(batchOps, end - next) }, () => keyAt(next++)),
        valueBytes,
      );
    }
  };
  await Promise.all(Array.from({ length: BATCH_WRITERS }, (_, i) => writer(endpoints[i % endpoints.length]!)));
}

/** Backs off while the cluster is overloaded, and throws on any other failure. */
async function putAll(endpoint: string, keys: readonly string[], valueBytes: number): Promise<void> {
  const body = JSON.stringify({ ops: keys.map((key) => ({ op: 'put', key, value: randomValue(valueBytes) })) });
  const response = await rawRequest(endpoint, '/v1/batch?timeout=60s', { method: 'POST', body, timeoutMs: 70_000 });
  const reply = jsonOf<{ status: number; results?: { status: number }[] }>(response);
  const rejected = keys.filter((key, i) => {
    const result = reply.results?.[i] ?? reply;
    if (result.status === OVERLOADED) return true;
    if (result.status >= 300) throw new Error(`failed to write ${key}: ${JSON.stringify(result)}`);
    return false;
  });
  if (rejected.length > 0) await sleep(100).then(() => putAll(endpoint, rejected, valueBytes));
}

/** Writes the keys with one request each. */
export function fillWithPuts({ endpoints }: Target, keys: number): Promise<void> {
  let next = 0;
  return withLoad(
    { endpoints, connections: CLIENTS, request: () => (next < keys ? put(keyAt(next++)) : null) },
    async (load) => {
      await load.drained();
      if (load.errors > 0) throw new Error(`failed to write ${load.errors} of ${keys} keys`);
    },
  );
}
