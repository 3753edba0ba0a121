/** An import stores exactly the last value of each key, whatever happens to its requests. */
import { expect, test } from 'vitest';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import { BulkWriter } from '../../../src/kv/tools/import/bulk-writer.ts';
import { problem } from '../../kv/client/fake-cluster.ts';
import { loseResponse, simulate } from '../client/tapped-client.ts';

type Pair = readonly [key: string, value: string];

async function store(client: QuorateClient, ...pairs: Pair[]): Promise<BulkWriter> {
  const writer = new BulkWriter(client);
  for (const [key, value] of pairs)
    await writer.add({ key: Buffer.from(key), value: Buffer.from(value), contentType: null, expiresInMs: null });
  await writer.flush();
  return writer;
}

test.each([
  ['is rejected', async () => problem(503, 'no_leader')],
  ['has an unknown outcome', async () => problem(504, 'outcome_unknown')],
  ['loses its response', loseResponse],
])('stores each value once and in order if the first attempt %s', (_, intercept) =>
  simulate(async ({ client, tap }) => {
    tap.interceptOnce(intercept);
    const writer = await store(client, ['k', 'first'], ['k', 'second'], ['k', 'last']);
    expect(writer.written).toBe(3);
    expect(await client.get('k')).toMatchObject({ value: Buffer.from('last'), version: 3 });
  }),
);

test('does not let a delayed attempt bring back a key that was deleted since', () =>
  simulate(async ({ client, tap }) => {
    let deliver!: () => Promise<unknown>;
    tap.interceptOnce((_, forward) => {
      deliver = forward;
      return Promise.reject(new Error('reset'));
    });
    await store(client, ['k', 'imported']);
    await client.delete('k');
    await deliver();
    expect(await client.get('k')).toBeNull();
  }));

test('overwrites the keys before an item that is rejected, and then throws', () =>
  simulate(async ({ client, tap }) => {
    await client.put('k', 'old');
    // The client sends the operations of a rejected batch again, one by one.
    tap.intercept = async ({ url }, forward) =>
      /batch|forbidden/.test(url) ? problem(403, 'permission_denied') : forward();
    const storing = store(client, ['k', 'new'], ['forbidden', 'value']);
    await expect(storing).rejects.toMatchObject({ code: 'permission_denied' });
    expect(String((await client.get('k'))?.value)).toBe('new');
  }));
