/** Each row of the table in docs/design/routing.md, "The client", against real sockets. */
import { once } from 'node:events';
import { createServer, type RequestListener, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterEach, describe, expect, it } from 'vitest';
import { newLeaseId } from '../../../src/kv/api/data/leases.ts';
import { OutcomeUnknown, QuorateClient, type QuorateClientOptions } from '../../../src/kv/client/index.ts';

const NODE = { 'X-Quorate-Epoch': '1', 'X-Quorate-Cluster': 'aaaaaaaa' };
const STORED = JSON.stringify({ revision: '7', version: 1, shard: 's1' });
const STREAM = { ...NODE, 'Content-Type': 'text/event-stream' };
const frame = (event: string, id: string) => `event: ${event}\nid: ${id}\ndata: {}\n\n`;

const servers: Server[] = [];
const clients: QuorateClient[] = [];
afterEach(() => {
  for (const client of clients.splice(0)) client.close();
  for (const server of servers.splice(0)) server.close().closeAllConnections();
});

async function listen(handler: RequestListener): Promise<string> {
  const server = createServer((req, res) => void req.resume().once('end', () => handler(req, res)));
  servers.push(server);
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** The first attempt goes to the first endpoint. */
function connect(endpoints: string[], options: Partial<QuorateClientOptions> = {}): QuorateClient {
  const random = { next: () => 0 };
  clients.push(new QuorateClient({ endpoints, random, direct: false, clusterId: 'aaaaaaaa', ...options }));
  return clients.at(-1)!;
}

type Respond = (res: ServerResponse) => void;
const healthy: RequestListener = (_, res) => res.writeHead(201, NODE).end(STORED);
const page =
  (status: number, headers = {}) =>
  (res: ServerResponse) =>
    res.writeHead(status, { 'Content-Type': 'text/html', ...headers }).end('<html>');
const problem =
  (status: number, code: string, headers: object = NODE) =>
  (res: ServerResponse) =>
    res.writeHead(status, { ...headers }).end(JSON.stringify({ code }));
const responding = (respond: Respond) => () => listen((_, res) => respond(res));
const OTHER = { ...NODE, 'X-Quorate-Cluster': 'bbbbbbbb' };

/** What a write with and without an idempotency key does if a healthy node is available. */
const NOT_APPLIED = ['stored', 'stored'];
const MAYBE_APPLIED = ['stored', 'unknown'];

const ENDINGS: Record<string, [() => Promise<string>, string[]]> = {
  'a name that does not resolve': [async () => 'http://a..invalid', NOT_APPLIED],
  'a refused connection': [async () => 'http://127.0.0.1:1', NOT_APPLIED],
  'a TLS failure': [async () => (await listen(healthy)).replace('http:', 'https:'), NOT_APPLIED],
  'a reset after sending': [responding((res) => res.socket!.resetAndDestroy()), MAYBE_APPLIED],
  'a close without a response': [responding((res) => res.socket!.end()), MAYBE_APPLIED],
  'a response that is not HTTP': [responding((res) => res.socket!.end('SSH-2.0\r\n')), MAYBE_APPLIED],
  'a body shorter than its length': [
    responding((res) => res.writeHead(201, { ...NODE, 'Content-Length': 99 }).write('{', () => res.destroy())),
    MAYBE_APPLIED,
  ],
  'a truncated body that looks complete': [responding((res) => res.writeHead(201, NODE).end('{"rev')), MAYBE_APPLIED],
  '503 from a node': [responding(problem(503, 'no_leader')), NOT_APPLIED],
  '429 from a node': [responding(problem(429, 'overloaded')), NOT_APPLIED],
  '408 from a node': [responding(problem(408, 'invalid_argument')), NOT_APPLIED],
  '504 from a node': [responding(problem(504, 'outcome_unknown')), MAYBE_APPLIED],
  '500 from a node': [responding(problem(500, 'internal')), MAYBE_APPLIED],
  '403 from a node': [responding(problem(403, 'permission_denied')), ['permission_denied', 'permission_denied']],
  '421 from another cluster': [responding(problem(421, 'wrong_cluster', OTHER)), NOT_APPLIED],
  '403 from another cluster': [responding(problem(403, 'permission_denied', OTHER)), NOT_APPLIED],
  '201 from another cluster': [responding((res) => res.writeHead(201, OTHER).end(STORED)), MAYBE_APPLIED],
  '413 from a proxy': [responding(page(413)), ['value_too_large', 'value_too_large']],
  '404 in JSON from another service': [responding(problem(404, 'not_found', {})), NOT_APPLIED],
  '200 in JSON from another service': [responding((res) => res.end(STORED)), MAYBE_APPLIED],
};
for (const status of [301, 302, 304, 307, 400, 401, 403, 404, 429])
  ENDINGS[`${status} from a proxy`] = [responding(page(status, { Location: '/login' })), NOT_APPLIED];
for (const status of [200, 408, 500, 502, 503, 504])
  ENDINGS[`${status} from a proxy`] = [responding(page(status)), MAYBE_APPLIED];

const outcomeOf = (call: Promise<unknown>) =>
  call.then(
    () => 'stored',
    (error) => (error instanceof OutcomeUnknown ? 'unknown' : error.name === 'AbortError' ? 'closed' : error.code),
  );

describe('a call', () => {
  it.each(Object.entries(ENDINGS))('classifies %s', async (_, [start, expected]) => {
    const endpoints = [await start(), await listen(healthy)];
    const keyed = await outcomeOf(connect(endpoints).put('k', 'v'));
    expect([keyed, await outcomeOf(connect(endpoints).put('k', 'v', { idempotencyKey: false }))]).toEqual(expected);
  });

  it('fails at once if no address is a node', async () => {
    const client = connect([await responding(page(200))(), await responding(page(404))()], { timeoutMs: 300_000 });
    await expect(client.get('k')).rejects.toMatchObject({ code: 'internal', retryable: false });
  });

  it('retries only an idempotent write after a stale keep-alive connection', async () => {
    const used = new WeakSet<object>();
    const client = connect([
      await listen((req, res) => {
        if (used.has(req.socket)) req.socket.resetAndDestroy();
        else healthy(req, res);
        used.add(req.socket);
      }),
    ]);
    await client.put('k', 'v');
    expect(await outcomeOf(client.put('k', 'v'))).toBe('stored');
    expect(await outcomeOf(client.put('k', 'v', { idempotencyKey: false }))).toBe('unknown');
  });

  it('may have been applied after a timeout', async () => {
    const client = connect([await listen(() => {})], { timeoutMs: 1_000 });
    expect(await Promise.all([client.put('k', 'v'), client.get('k')].map(outcomeOf))).toEqual([
      'unknown',
      'unavailable',
    ]);
  });
});

it('sends other calls while more locks are waiting than the pool has connections', { tags: 'slow' }, async () => {
  let polls = 0;
  const server = await listen((req, res) => {
    if (req.url!.includes('wait=')) polls++;
    else if (req.url!.startsWith('/v1/locks/')) problem(409, 'lock_held')(res);
    else if (req.url!.startsWith('/v1/leases'))
      res.writeHead(201, NODE).end(`{"id":"${newLeaseId(60_000, 'a'.repeat(32))}"}`);
    else healthy(req, res);
  });
  const client = connect([server], { coalesce: false });
  for (let i = 0; i < 260; i++) client.lock('l').catch(() => {});
  await expect.poll(() => polls, { timeout: 20_000 }).toBeGreaterThanOrEqual(256);
  expect(await outcomeOf(client.put('k', 'v'))).toBe('stored');
});

describe('close()', () => {
  it('ends sent writes as unknown, and does not send those that wait for a connection', async () => {
    let received = 0;
    const client = connect([await listen(() => received++)], { coalesce: false, timeoutMs: 60_000 });
    const calls = Array.from({ length: 260 }, (_, i) => outcomeOf(client.put(`k${i}`, 'v')));
    await expect.poll(() => received, { timeout: 20_000 }).toBe(256);
    client.close();
    expect(await Promise.all(calls)).toEqual([...Array(256).fill('unknown'), ...Array(4).fill('closed')]);
    expect(received).toBe(256);
  });

  it('ends a retry, a coalesced call and every later call', async () => {
    let received = 0;
    const throttle = page(429, { 'Retry-After': '100' });
    const client = connect([await listen((_, res) => throttle(res.once('finish', () => received++)))], {
      timeoutMs: 300_000,
    });
    const retrying = client.get('k');
    await expect.poll(() => received, { timeout: 20_000 }).toBe(1);
    const queued = Array.from({ length: 20 }, (_, i) => client.put(`k${i}`, 'v'));
    client.close();
    const later = [client.put('k', 'v'), client.admin.cluster(), client.lock('k'), client.watch({ key: 'k' }).next()];
    const outcomes = await Promise.all([retrying, ...queued.slice(8), ...later].map(outcomeOf));
    expect(new Set(outcomes)).toEqual(new Set(['closed']));
    await Promise.allSettled(queued);
  });
});

describe('a stream', () => {
  const afterEvent = (end: Respond) => (res: ServerResponse) =>
    res.writeHead(200, STREAM).write(frame('progress', '1'), () => end(res));
  const failure = `event: error\ndata: ${JSON.stringify({ status: 503, code: 'unavailable' })}\n\n`;

  it.each<[string, Respond]>([
    ['a clean end', (res) => res.end()],
    ['a closed connection', (res) => res.socket!.end()],
    ['a truncated event', (res) => res.end(frame('progress', '2').slice(0, -4))],
    ['a malformed event', (res) => res.end('event: put\nid: 2\ndata: {"k\n\n')],
    ['a retryable error event', (res) => res.write(failure)],
  ])('resumes on another node after %s', async (_, end) => {
    const other = await listen((req, res) =>
      res.writeHead(200, STREAM).write(frame('synced', /cursor=(\w+)/.exec(req.url!)![1]!)),
    );
    const watch = connect([await responding(afterEvent(end))(), other]).watch({ key: 'k' });
    expect((await watch.next()).value).toEqual({ type: 'synced', cursor: '1' });
  });

  it.each([200, 302, 404, 502])('outlasts a proxy that responds %i for a while', async (status) => {
    const script = [afterEvent((res) => res.end()), page(status), page(status)];
    const base = await listen((_, res) =>
      (script.shift() ?? (() => res.writeHead(200, STREAM).write(frame('synced', '1'))))(res),
    );
    expect((await connect([base]).watch({ key: 'k' }).next()).value).toMatchObject({ type: 'synced' });
  });

  it('fails if a proxy holds back all events', async () => {
    const client = connect([await responding((res) => res.writeHead(200, STREAM).flushHeaders())()]);
    await expect(client.watch({ key: 'k', timeoutMs: 1_000 }).next()).rejects.toMatchObject({ code: 'unavailable' });
  });

  it('reads a bounded part of an initial state ahead of its consumer', async () => {
    let chunks = 0;
    async function* endless() {
      for (; ; chunks++) yield Buffer.from(frame('progress', '1').padEnd(1024 * 1024, '\n'));
    }
    const send = async () => ({
      status: 200,
      headers: { 'content-type': 'text/event-stream' },
      body: Buffer.alloc(0),
      stream: endless(),
    });
    await connect(['http://a'], { send }).watch({ key: 'k', initial: true, progress: true }).next();
    await new Promise(setImmediate);
    expect(chunks).toBe(16);
  });
});
