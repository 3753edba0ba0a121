/** The cause that an overloaded node gives for rejecting a command. */
import { expect, it } from 'vitest';
import { RespClient } from '../../../src/kv/chaos/support/resp-client.ts';
import { clusterForTest } from '../support/test-cluster.ts';

it('does not blame memory for small writes that wait for earlier ones', async () => {
  const cluster = await clusterForTest({ nodes: 2, shards: 1, redis: true });
  const clients = await Promise.all(Array.from({ length: 30 }, () => RespClient.connect(cluster.nodes[0]!.redis!)));
  cluster.nodes[1]!.process!.kill('SIGSTOP');
  const pairsOf = (client: number) => Array.from({ length: 400 }, (_, i) => [`${client}:${i}`, 'v']).flat();
  const replies = await Promise.all(clients.map((client, i) => client.call('mset', ...pairsOf(i))));
  const errors = [...new Set(replies.map((reply) => JSON.stringify(reply)))].join();
  expect(errors).not.toContain('inflight_bytes');
  expect(errors).toContain('TRYAGAIN the request waited too long for earlier large or multi-key writes');
});
