/** Requests of every kind, without retries or idempotency keys. They throw on a failure or a repeated increment. */
import assert from 'node:assert/strict';

/** Spread a request's keys over the shards. */
const SUFFIXES = ['a', 'b', 'c'];

export interface PlainConnection {
  http(method: string, path: string, body: string): Promise<{ readonly status: number; readonly body: Uint8Array }>;
  redis(...command: string[]): Promise<unknown>;
}

/** Returns the requests by name. Call each with 1, 2, 3 and so on. Their keys start with `prefix`. */
export async function plainRequests(connection: PlainConnection, prefix: string) {
  const http = async (method: string, path: string, json?: unknown) => {
    const { status, body } = await connection.http(method, path, JSON.stringify(json) ?? '');
    const text = Buffer.from(body).toString();
    assert(status < 300, `${method} ${path}: ${status} ${text}`);
    return JSON.parse(text || 'null');
  };
  const increments = (name: string) => SUFFIXES.map((key) => ({ op: 'incr', key: prefix + name + key }));
  const checkCounts = ({ results }: { results: { value: string }[] }, n: number) =>
    assert.deepEqual(
      results.map(({ value }) => Number(value)),
      [n, n, n],
    );
  const lease = (await http('POST', '/v1/leases', { ttl: '60s' })).id;
  const onEach = (name: string, send: (path: string) => Promise<unknown>) =>
    Promise.all(SUFFIXES.map((suffix) => send(`/v1/kv/${prefix}${name}${suffix}`)));
  await onEach('read', (path) => http('PUT', path, 1));
  return {
    get: () => onEach('read', (path) => http('GET', path)),
    list: () => http('GET', `/v1/kv?prefix=${prefix}read`),
    ttl: (n) => http('PUT', `/v1/kv/${prefix}ttl?ttl=1m`, n),
    incr: (n) =>
      onEach('count', async (path) => assert.equal((await http('POST', `${path}?op=incr`)).value, String(n))),
    batch: async (n) => checkCounts(await http('POST', '/v1/batch', { ops: increments('batch') }), n),
    txn: async (n) => checkCounts(await http('POST', '/v1/txn', { success: increments('txn') }), n),
    renew: () => http('POST', `/v1/leases/${lease}/renew`),
    leased: (n) => http('PUT', `/v1/kv/${prefix}leased?lease=${lease}`, n),
    redis: async (n) => assert.equal(await connection.redis('hincrby', prefix, 'count', '1'), n),
  } satisfies Record<string, (n: number) => Promise<unknown>>;
}
