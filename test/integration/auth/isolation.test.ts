/** A token for `app/` learns and changes nothing outside it, through any encoding, range, cursor or operation. */
import { afterEach, beforeAll, expect, it } from 'vitest';
import { rangeOf } from '../../../src/kv/api/data/key-range.ts';
import { CursorCodec, endOfEntry } from '../../../src/kv/api/watch/watch-cursor.ts';
import { encodeCursor } from '../../../src/kv/server/http/keys/list-cursor.ts';
import { ROOT_TOKEN } from '../../support/sim-auth.ts';
import { parseEvents } from '../../support/watch-events.ts';
import { type SecureCluster, secureCluster } from './secure-cluster.ts';

/** The neighbours of `app/` in byte order, and keys that a careless decoder would take for ones inside it. */
const OUTSIDE = ['app', 'app.', 'app0', 'APP/a', '/app/a', 'app%2Fa', '{app/}a', '\ufeffapp/a', 'app\uff0fa', 'other'];
const FILTER = { kind: 'prefix', bytes: Buffer.from('app/') } as const;
const b64 = (text: string): string => Buffer.from(text).toString('base64url');

let secure: SecureCluster;
let token: string;
let before: unknown;

async function outsideState(): Promise<unknown> {
  const { items } = (await secure.asRoot('GET /v1/kv?limit=1000')).json();
  return items.filter(({ key }: { key: string }) => !key.startsWith('app/'));
}

async function call(line: string, body?: unknown, headers = {}) {
  const response = await secure.call(token, line, { body, headers });
  expect(response.text, line).not.toContain('SECRET');
  return response;
}

async function expectDenied(line: string, body?: unknown, headers = {}): Promise<void> {
  const response = await call(line, body, headers);
  expect(response.status, `${line} ${JSON.stringify(body)}`).toBe(403);
  expect(Object.keys(response.headers)).toEqual([
    'content-type',
    'content-length',
    'x-quorate-epoch',
    'x-quorate-cluster',
  ]);
}

beforeAll(async () => {
  secure = await secureCluster();
  ({ token } = await secure.issue());
  for (const key of OUTSIDE) await secure.cluster.put('n1', key, 'SECRET');
  for (const key of ['app/a', 'app/b', 'shared/a']) await secure.cluster.put('n1', key, '1');
  before = await outsideState();
});
afterEach(async () => expect(await outsideState()).toEqual(before));

const operations = (key: object) => [
  { op: 'get', ...key },
  { op: 'put', value: 'x', ...key },
  { op: 'delete', ...key },
  { op: 'incr', ...key },
  { op: 'touch', ttl: '1ms', ...key },
];

it.each([...OUTSIDE, 'missing'])('denies every operation on %j in every encoding', async (key) => {
  const escaped = Buffer.from(key).toString('hex').replace(/../g, '%$&');
  for (const [text, enc] of [
    [encodeURIComponent(key), 'timeout=1s'],
    [escaped, 'timeout=1s'],
    [b64(key), 'enc=b64url'],
  ]) {
    const path = `/v1/kv/${text}?${enc}`;
    for (const method of ['GET', 'HEAD', 'PUT', 'DELETE']) await expectDenied(`${method} ${path}`);
    for (const op of ['incr', 'touch&ttl=1ms']) await expectDenied(`POST ${path}&op=${op}`);
    await expectDenied(`GET ${path}&consistency=stale`, undefined, {
      'If-None-Match': '*',
      'X-Quorate-No-Forward': '1',
    });
    for (const route of ['GET /v1/kv?prefix', 'DELETE /v1/kv?prefix', 'GET /v1/watch?prefix', 'GET /v1/watch?key']) {
      await expectDenied(`${route}=${text}&${enc}`);
    }
  }
  for (const fields of [{ key }, { key: b64(key), key_encoding: 'base64' }]) {
    const { results } = (await call('POST /v1/batch', { ops: operations(fields) })).json();
    expect(results).toMatchObject(Array(5).fill({ status: 403 }));
    for (const op of operations(fields)) {
      for (const branch of ['success', 'failure']) await expectDenied('POST /v1/txn', { [branch]: [op] });
    }
    for (const test of [{ exists: true }, { revision: '1' }, { value: 'guess' }]) {
      await expectDenied('POST /v1/txn', {
        compare: [{ ...fields, ...test }],
        success: [{ op: 'delete', key: 'app/a' }],
      });
    }
  }
});

it('takes dot segments literally, and checks base64 after decoding it', async () => {
  for (const key of ['app/../other', 'app/%2e%2e%2fother']) expect((await call(`GET /v1/kv/${key}`)).status).toBe(404);
  await expectDenied('POST /v1/txn', { success: [{ op: 'get', key: 'app/', key_encoding: 'base64' }] });
});

it('gives each operation of a batch its own result, and only reads with read access', async () => {
  const ops = [...operations({ key: 'shared/a' }), { op: 'get', key: 'app/none' }];
  const { results } = (await call('POST /v1/batch', { ops })).json();
  expect(results.map(({ status }: { status: number }) => status)).toEqual([200, 403, 403, 403, 403, 404]);
});

it('denies a range that reaches beyond one grant', async () => {
  for (const query of ['', 'prefix=', 'start=app/', 'end=app0', 'start=app/&end=app0%00', 'start=app/&end=shared0']) {
    await expectDenied(`GET /v1/kv?${query}`);
  }
  await expectDenied('GET /v1/watch');
  for (const query of ['start=app&end=app0', 'start=app/&end=app0%00', 'start=shared/a&end=shared/b']) {
    await expectDenied(`DELETE /v1/kv?${query}`);
  }
  expect((await call('DELETE /v1/kv?start=app/x&end=app0')).json()).toEqual({ deleted: 0, more: false });
});

it('names no outside key in a list cursor, and follows no forged one', async () => {
  for (const query of ['prefix=app/', 'prefix=app/&start=a&end=z', 'start=app/&end=app0']) {
    const { items, cursor } = (await call(`GET /v1/kv?${query}&limit=2`)).json();
    expect({ items, cursor }).toMatchObject({ items: [{ key: 'app/a' }, { key: 'app/b' }], cursor: undefined });
  }
  for (const key of ['', ...OUTSIDE]) {
    const forged = encodeCursor(rangeOf(FILTER), Buffer.from(key));
    expect((await call(`GET /v1/kv?prefix=app/&cursor=${forged}`)).status).toBe(400);
  }
});

it('filters the initial state of a watch, and the history behind a forged cursor', async () => {
  const codec = new CursorCodec(secure.cluster.node('n1').maps.map!.clusterId, FILTER);
  const forged = codec.encode({ newestShard: 2, positions: [1, 2].map((shard) => [shard, endOfEntry(0)]) });
  for (const query of ['initial=true', `cursor=${forged}`]) {
    const seen = await secure.watch(token, `prefix=app/&${query}`);
    await secure.cluster.until(() => seen.text.includes('app/a') && seen.text.includes('app/b'), 'both keys');
    expect(
      parseEvents(seen.text)
        .flatMap(({ key }) => key ?? [])
        .sort(),
    ).toEqual(['app/a', 'app/b']);
  }
});

it("gains nothing from another caller's idempotency key or session", async () => {
  const headers = { 'Idempotency-Key': 'guessed' };
  const own = { op: 'put', key: 'app/a', value: '1' };
  const body = { success: [own, { op: 'get', key: 'other' }] };
  const original = await secure.call(ROOT_TOKEN, 'POST /v1/txn', { body, headers });
  expect(original.text).toContain('SECRET');
  await expectDenied('POST /v1/txn', body, headers);
  expect((await call('POST /v1/txn', { success: [own, { op: 'get', key: 'app/b' }] }, headers)).status).toBe(200);
  const session = { 'X-Quorate-Session': original.headers['x-quorate-session'] };
  await expectDenied('GET /v1/kv/other?consistency=session', undefined, session);
});

it('stores no idempotency record for a caller that only has read access', async () => {
  const headers = { 'Idempotency-Key': 'squatted' };
  expect((await call('POST /v1/txn', { success: [{ op: 'get', key: 'shared/b' }] }, headers)).status).toBe(200);
  expect((await secure.call(ROOT_TOKEN, 'DELETE /v1/kv/shared/b', { headers })).status).toBe(404);
});

it('lets the client coalesce and route without a denial, and without learning key counts', {
  tags: 'slow',
}, async () => {
  const { cluster } = secure;
  const denials = () => cluster.nodes.map(({ auth }) => ({ ...auth.audit.denials }));
  const denied = denials();
  const urls: string[] = [];
  cluster.http.onSent(({ url }) => urls.push(url));
  const client = cluster.http.client({
    endpoints: ['http://n1'],
    timeoutMs: 8_000,
    direct: true,
    random: cluster.random,
    token,
  });
  await cluster.settle(Promise.all(Array.from({ length: 100 }, (_, i) => client.put(`app/c${i}`, 'v'))));
  expect(urls.length).toBeLessThan(20);
  expect(await cluster.settle(client.deletePrefix('app/c'))).toBe(100);
  expect(denials()).toEqual(denied);
  expect((await call('GET /v1/routing')).text).not.toMatch(/keys|bytes|applied|per_s|peer/);
});
