import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { RespClient } from '../../../src/kv/chaos/support/resp-client.ts';
import { QuorateClient } from '../../../src/kv/client/index.ts';
import { clusterForTest } from '../support/test-cluster.ts';

/** What each kind of connection sends first, and then all the time. */
const KINDS = {
  idle: ['', ''],
  busy: ['', 'get k\r\n'],
  pipelining: ['', 'get k\r\n'.repeat(5)],
  selecting: ['', 'select 0\r\n'],
  queueing: ['multi\r\n', 'get k\r\n'],
  subscribed: ['subscribe news\r\n', 'ping\r\n'],
  unread: ['get large\r\n'.repeat(100), 'ping\r\n'],
} as const;

it('closes every kind of connection when its token expires', async () => {
  const cluster = await clusterForTest({ nodes: 2, redis: true, secure: true });
  const admin = new QuorateClient({ endpoints: cluster.endpoints, ...cluster.access });
  onTestFinished(() => admin.close());
  await admin.put('redis/0/large', 'x'.repeat(100_000));
  await admin.admin.putRole('app', [{ prefix: 'redis/', access: 'readwrite' }]);
  const open = new Set<string>();
  // The token is verified both periodically and by commands. Different phases let each of the two come first.
  for (let phase = 0; phase < 4; phase++, await sleep(125)) {
    const { token } = await admin.admin.createToken({
      name: `app${phase}`,
      roles: ['app'],
      ttl: `${8_000 + 125 * phase}ms`,
    });
    for (const [kind, [first, repeated]] of Object.entries(KINDS)) {
      const client = await RespClient.connect(cluster.nodes[0]!.redis!, { ca: cluster.access.ca!, token });
      onTestFinished(() => client.close());
      if (kind === 'unread') client.socket.pause();
      client.write(first);
      const timer = setInterval(() => client.write(repeated), 20);
      open.add(`${kind} ${phase}`);
      void client.closed.then(() => {
        clearInterval(timer);
        open.delete(`${kind} ${phase}`);
      });
    }
  }
  await expect.poll(() => [...open], { timeout: 40_000 }).toEqual([]);
});
