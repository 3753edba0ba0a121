/** How a watch decodes scripted streams and reconnects. */

import { expect, test } from 'vitest';
import { createEventDecoder } from '../../../src/kv/client/coordination/watch-events.ts';
import { NotSent, type WatchOptions } from '../../../src/kv/client/index.ts';
import { fixture, problem, type Reply, raw } from './fake-cluster.ts';

const frame = (event: string, id: string, data = {}) => `event: ${event}\nid: ${id}\ndata: ${JSON.stringify(data)}\n\n`;
const put = (id: string, fields: object = { value: 'é', encoding: 'utf8' }) =>
  frame('put', id, { key: 'k', key_encoding: 'utf8', revision: id, version: 1, ...fields });

/** Delivers the text byte by byte. */
function stream(text: string, then: 'end' | 'fail' | 'hang' = 'end'): Reply {
  async function* bytes() {
    for (const byte of Buffer.from(text)) yield Uint8Array.of(byte);
    if (then === 'fail') throw new Error('connection reset');
    if (then === 'hang') await new Promise(() => {});
  }
  return { status: 200, headers: { 'content-type': 'text/event-stream' }, body: Buffer.alloc(0), stream: bytes() };
}

/** Watches until an error, at the latest the one that follows the last reply. */
async function follow(replies: Reply[], options: WatchOptions = {}) {
  const { client, sent } = fixture((_, index) => replies[index] ?? problem(403, 'permission_denied'));
  const events: string[] = [];
  const read = async () => {
    for await (const event of client.watch({ key: 'k', ...options })) {
      events.push(event.type === 'put' ? `${event.revision}=${event.value}` : event.type);
    }
  };
  const code = await read().catch((error) => error.code);
  return { events, code, cursors: sent.map(({ url }) => new URL(url).searchParams.get('cursor')) };
}

test.each(['end', 'fail', 'hang'] as const)('resumes after the last complete event: %s', async (then) => {
  const first = stream(frame('synced', '0') + put('1') + frame('progress', '2') + put('3').slice(0, -1), then);
  expect(await follow([first, stream(frame('synced', '2') + put('3'))])).toMatchObject({
    events: ['synced', '1=é', '3=é'],
    cursors: [null, '2', '3'],
  });
});

test.each([
  [undefined, ['synced', 'progress']],
  [true, ['synced', 'progress', 'progress', 'progress']],
  [false, ['synced']],
])('yields progress by default only for a newer cursor: progress %s', async (progress, events) => {
  const text = frame('synced', '0') + frame('progress', '0') + frame('progress', '1') + frame('progress', '1');
  expect(await follow([stream(text)], { progress })).toMatchObject({ events });
});

test('names the node that has ended a stream', async () => {
  const ending = 'event: error\ndata: {"status":401,"code":"unauthenticated","detail":"revoked"}\n\n';
  const { client } = fixture(() => stream(ending), { endpoints: ['http://a:1'] });
  await expect(client.watch({ key: 'k' }).next()).rejects.toThrow('revoked (reported by http://a:1)');
});

test('throws for an outage before the first connection, and yields one stale event for a later one', async () => {
  const outage = Array(100).fill(new NotSent('refused'));
  expect(await follow(outage)).toMatchObject({ code: 'unavailable' });
  expect(
    (await follow([stream(frame('synced', '0')), ...outage, stream(frame('synced', '0') + put('1'))])).events,
  ).toEqual(['synced', 'stale', 'synced', '1=é']);
});

test('stays current behind a proxy that closes every connection before its first progress', async () => {
  const connections = Array.from({ length: 100 }, () => stream(frame('synced', '0')));
  expect((await follow(connections)).events).toEqual(['synced']);
});

test.each([
  () => problem(410, 'cursor_expired'),
  () => stream('event: error\ndata: {"status":410,"code":"cursor_expired"}\n\n'),
])('starts over after an expired cursor only with initial, case %#', async (expired) => {
  const replies = () => [stream(frame('synced', '0')), expired(), stream(put('5') + frame('synced', '6'))];
  expect(await follow(replies())).toMatchObject({ events: ['synced'], code: 'cursor_expired' });
  expect(await follow(replies(), { initial: true })).toMatchObject({
    events: ['synced', 'reset', '5=é', 'synced'],
    cursors: [null, '0', null, '6'],
  });
});

test('fetches an omitted value, but never attributes it to another revision', async () => {
  const omitted = { value_omitted: true };
  const { events } = await follow([stream(put('6', omitted) + put('7', omitted)), raw('large'), raw('large')]);
  expect(events).toEqual(['6=null', '7=large']);
});

test.each(['return', 'abort', 'close'])('closes the connection on %s', async (how) => {
  const { client, sent } = fixture(() => stream(frame('synced', '0'), 'hang'));
  const controller = new AbortController();
  const watch = client.watch({ prefix: '', signal: controller.signal });
  await watch.next();
  const next = how === 'return' ? watch.return() : watch.next();
  if (how === 'abort') controller.abort('why');
  if (how === 'close') client.close();
  expect(await next.catch(String)).toEqual(how === 'abort' ? 'why' : { done: true });
  expect(sent.map(({ signal }) => signal?.aborted)).toEqual([true]);
});

test.each([
  ['watch', 'return'],
  ['watch', 'throw'],
  ['observer', 'return'],
] as const)('closes a waiting %s on %s, as when a stream that reads it is destroyed', async (kind, method) => {
  const { client, sent } = fixture(() => stream(frame('synced', '0'), 'hang'));
  const events = kind === 'watch' ? client.watch({ key: 'k' }) : client.election('k').observe();
  await events.next();
  const waiting = events.next();
  const ended = method === 'return' ? events.return() : expect(events.throw('why')).rejects.toBe('why');
  expect(sent.map(({ signal }) => signal?.aborted)).toEqual([true]);
  await ended;
  expect(await waiting).toEqual({ done: true });
});

test.each([16_384, Infinity])('decodes an event of 12 MiB between two others, in chunks of %d bytes', (chunkBytes) => {
  const value = '€'.repeat(4 * 1024 * 1024);
  const bytes = Buffer.from(`${put('1')}: keep-alive\n\n${put('2', { value, encoding: 'utf8' })}${put('3')}`);
  const decode = createEventDecoder('http://a:1');
  const values: string[] = [];
  for (let start = 0; start < bytes.length; start += chunkBytes)
    for (const event of decode(bytes.subarray(start, start + chunkBytes)))
      if (event.type === 'put') values.push(`${event.value}`);
  expect(values).toEqual(['é', value, 'é']);
});

test('rejects an event that has no end', { tags: 'slow' }, () => {
  const decode = createEventDecoder('http://a:1');
  const chunk = Buffer.alloc(16 * 1024 * 1024, 'x');
  const feed = () => Array.from({ length: 10 }, () => [...decode(chunk)]);
  expect([...decode(Buffer.from('data: '))]).toEqual([]);
  expect(feed).toThrow('an event exceeded');
});
