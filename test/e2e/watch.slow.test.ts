/** `GET /v1/watch` on real processes, sockets and LevelDB. */
import { EventSourceParserStream } from 'eventsource-parser/stream';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { LocalCluster } from './support/local-cluster.ts';

let cluster: LocalCluster;
beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 2, config: { limits: { watchers: 1 } } });
});
afterAll(() => cluster.close());

const call = (path: string, init?: RequestInit) => fetch(`${cluster.endpoints[0]}${path}`, init);
const put = async (value: string) => expect((await call('/v1/kv/a', { method: 'PUT', body: value })).ok).toBe(true);
const metrics = async () => (await call('/metrics')).text();

async function watch(cursor = '') {
  const { body, headers } = await call('/v1/watch?prefix=a&initial=true', { headers: { 'Last-Event-ID': cursor } });
  expect(headers.get('content-type')).toBe('text/event-stream; charset=utf-8');
  const reader = body!.pipeThrough(new TextDecoderStream()).pipeThrough(new EventSourceParserStream()).getReader();
  const next = async (): Promise<{ id: string } | null> => {
    const { value } = await reader.read();
    if (value?.event === 'progress') return next();
    return value === undefined ? null : { ...value, ...JSON.parse(value.data) };
  };
  return { next, close: () => reader.cancel() };
}

it('streams, ends at shutdown, resumes after a restart of all nodes, and frees its place on disconnect', async () => {
  await put('1');
  const first = await watch();
  expect(await first.next()).toMatchObject({ event: 'put', key: 'a', value: '1' });
  const synced = await first.next();
  await put('2');
  expect(await first.next()).toMatchObject({ event: 'put', value: '2' });
  expect((await call('/v1/watch')).status).toBe(429);
  expect(await metrics()).toMatch(/^quorate_watch_events_total\{.*event="put".*\} 2$/m);
  expect(await metrics()).toMatch(/^quorate_watch_history_bytes\{.*\} [1-9]/m);

  expect(await cluster.kill(cluster.nodes[0]!, 'SIGTERM')).toBe(0);
  expect(await first.next()).toBeNull();
  for (const node of cluster.nodes.slice(1)) await cluster.kill(node);
  await Promise.all(cluster.nodes.map((node) => cluster.whenReady(node)));
  const second = await watch(synced!.id);
  expect([await second.next(), await second.next()]).toMatchObject([{ event: 'synced' }, { value: '2' }]);
  await second.close();
  await expect.poll(metrics, { timeout: 10_000 }).toMatch(/^quorate_watchers\{.*\} 0$/m);
});
