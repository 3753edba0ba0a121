/** An import creates new keys without idempotency records, and still stores exactly the last value of each key. */
import { expect, test } from 'vitest';
import type { HttpRequest, QuorateClient } from '../../../src/kv/client/index.js';
import { BulkWriter } from '../../../src/kv/tools/import/bulk-writer.js';
import { problem } from '../../kv/client/fake-cluster.js';
import { loseResponse, simulate } from '../client/tapped-client.js';

type Pair = readonly [key: string, value: string];

const pairs = (count: number, value: string): Pair[] => Array.from({ length: count }, (_, i) => [`k${i}`, value]);

async function store(client: QuorateClient, ...windows: Pair[][]): Promise<BulkWriter> {
  const writer = new BulkWriter(client);
  writer.expectsNewKeys = true;
  for (const window of windows) {
    for (const [key, value] of window)
      await writer.add({ key: Buffer.from(key), value: Buffer.from(value), contentType: null, expiresInMs: null });
    await writer.flush();
  }
  return writer;
}

async function stored(client: QuorateClient): Promise<Record<string, string>> {
  const values: Record<string, string> = {};
  for await (const { key, value } of client.list({})) values[key.toString()] = String(value);
  return values;
}

const hasIdempotencyKey = ({ headers, body }: HttpRequest): boolean =>
  'Idempotency-Key' in headers || String(body).includes('idempotency_key');

test('creates new keys without idempotency keys', () =>
  simulate(async ({ client, tap }) => {
    expect((await store(client, pairs(20, 'new'))).written).toBe(20);
    expect(tap.sent.filter(hasIdempotencyKey)).toEqual([]);
    expect(await stored(client)).toEqual(Object.fromEntries(pairs(20, 'new')));
  }));

test('overwrites existing keys, and stops trying to create them first', () =>
  simulate(async ({ client, tap }) => {
    const writer = await store(client, pairs(4, 'old'), pairs(5, 'new'));
    expect(writer).toMatchObject({ written: 9, expectsNewKeys: false });
    expect(tap.sent.some(hasIdempotencyKey)).toBe(true);
    expect(await stored(client)).toEqual(Object.fromEntries(pairs(5, 'new')));
  }));

test.each([
  ['is rejected', async () => problem(503, 'no_leader')],
  ['has an unknown outcome', async () => problem(504, 'outcome_unknown')],
  ['loses its response', loseResponse],
])('keeps the order of the values of a key whose first attempt %s', (_, intercept) =>
  simulate(async ({ client, tap }) => {
    tap.interceptOnce(intercept);
    const writer = await store(client, [...pairs(1, 'first'), ...pairs(1, 'second'), ...pairs(1, 'last')]);
    expect(writer.written).toBe(3);
    expect(await stored(client)).toEqual({ k0: 'last' });
  }),
);

test('does not let a delayed attempt overwrite a later value', () =>
  simulate(async ({ client, tap }) => {
    let deliver!: () => Promise<unknown>;
    tap.interceptOnce((_, forward) => {
      deliver = forward;
      return Promise.reject(new Error('reset'));
    });
    await store(client, pairs(1, 'imported'));
    await client.put('k0', 'later');
    await deliver();
    expect(await stored(client)).toEqual({ k0: 'later' });
  }));

test('overwrites the keys before an item that is rejected, and then throws', () =>
  simulate(async ({ client, tap }) => {
    await client.put('k0', 'old');
    tap.intercept = async (request, forward) =>
      `${request.url}${request.body}`.includes('forbidden') ? problem(403, 'permission_denied') : forward();
    const storing = store(client, [...pairs(1, 'new'), ['forbidden', 'value']]);
    await expect(storing).rejects.toMatchObject({ code: 'permission_denied' });
    expect(await stored(client)).toEqual({ k0: 'new' });
  }));
