/** Collections at the highest value limit, which take longer to decode than an election timeout. */
import { expect, it, onTestFinished } from 'vitest';
import { COLLECTION_CONTENT_TYPES, encodeItems } from '../../../src/kv/api/format/collection-codec.ts';
import { RespClient } from '../../../src/kv/chaos/support/resp-client.ts';
import { clusterForTest } from '../support/test-cluster.ts';
import { times } from './extreme-commands.ts';

const MEMBERS = 1_500_000;

it('reads a set of 15 MB on many connections without a change of leader', async () => {
  const cluster = await clusterForTest({ shards: 1, redis: true, config: { limits: { value_bytes: '16MiB' } } });
  const admin = cluster.connect({ timeoutMs: 60_000 });
  const value = encodeItems(times(MEMBERS, (i) => String(1_000_000 + i)));
  await admin.put('redis/0/set', value, { contentType: COLLECTION_CONTENT_TYPES.set });
  const term = async () => (await admin.admin.cluster()).shards[0]!.term;
  const { redis } = await cluster.leaderOf('s1');
  const before = await term();

  const clients = await Promise.all(times(4, () => RespClient.connect(redis!)));
  for (const client of clients) onTestFinished(() => client.close());
  const replies = await Promise.all(clients.map((client) => client.call('scard', 'set')));
  // Those that wait too long for the first one may be rejected.
  expect(replies).toContain(MEMBERS);
  for (const client of clients) expect(await client.call('sismember', 'set', 1_234_567)).toBe(1);
  expect(await term()).toBe(before);
});
