/** What the widest commands do to a real cluster and to its other clients. */
import { setTimeout as sleep } from 'node:timers/promises';
import { Redis } from 'ioredis';
import { expect, it, onTestFinished } from 'vitest';
import { OK, type Resp, RespClient } from '../../../src/kv/chaos/support/resp-client.ts';
import { QuorateClient } from '../../../src/kv/client/index.ts';
import { pidOf, watchMemory } from '../../bench/support/process-usage.ts';
import { clusterForTest } from '../support/test-cluster.ts';

const MEMORY_BYTES = 512 * 2 ** 20;
const VALUE = 'v'.repeat(100);

it.runIf(process.platform === 'linux')(
  'keeps its leaders, its memory budget and the requests of another token',
  { timeout: 300_000 },
  async () => {
    const cluster = await clusterForTest({ redis: true, secure: true, config: { memory: MEMORY_BYTES } });
    const admin = new QuorateClient({ endpoints: cluster.endpoints, ...cluster.access });
    onTestFinished(() => admin.close());
    await admin.admin.putRole('other', [{ prefix: 'redis/0/other', access: 'readwrite' }]);
    const { token } = await admin.admin.createToken({ name: 'other', roles: ['other'] });
    const ca = cluster.access.ca!;
    const wide = new Redis(cluster.nodes[0]!.redis!, {
      tls: { ca },
      password: cluster.access.token!,
      retryStrategy: () => null,
    });
    onTestFinished(() => wide.disconnect());
    const terms = async () => (await admin.admin.cluster()).shards.map(({ term }) => term);
    const termsBefore = await terms();

    const replies: Resp[] = [];
    let isRunning = true;
    const others = cluster.nodes.map(async (node) => {
      const client = await RespClient.connect(node.redis!, { ca, token });
      for (; isRunning; await sleep(50)) replies.push(await client.call('set', `other${replies.length}`, 1));
      client.close();
    });
    const keys = Array.from({ length: 100_000 }, (_, i) => `session:${i}`);
    const { peaks } = await watchMemory(cluster.nodes.map(pidOf), async () => {
      for (let at = 0; at < keys.length; at += 10_000)
        await wide.mset(keys.slice(at, at + 10_000).flatMap((key) => [key, VALUE]));
      expect((await wide.mget(keys)).filter((value) => value === VALUE).length).toBe(keys.length);
      const expired = await wide.multi(keys.slice(0, 10_000).map((key) => ['expire', key, 600])).exec();
      expect(expired!.filter(([, reply]) => reply === 1).length).toBe(10_000);
      expect(await wide.del(keys)).toBe(keys.length);
      expect(await wide.exists(keys)).toBe(0);
    }).finally(() => {
      isRunning = false;
    });
    await Promise.all(others);
    expect(new Set(replies.map((reply) => JSON.stringify(reply)))).toEqual(new Set([JSON.stringify(OK)]));
    expect(await terms()).toEqual(termsBefore);
    for (const { residentBytes } of peaks.values()) expect(residentBytes).toBeLessThan(MEMORY_BYTES);
  },
);
