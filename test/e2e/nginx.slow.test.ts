/** The nginx example of docs/operators/deployment.md, in a real nginx. */
import { randomBytes } from 'node:crypto';
import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest';
import { MAX_KEY_BYTES, MAX_VALUE_BYTES } from '../../src/kv/api/limits/cluster-limits.ts';
import { codeOf, jsonOf, rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { encodeBytes, type QuorateClient } from '../../src/kv/client/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { LocalCluster } from './support/local-cluster.ts';
import { hasNginx, NEEDS_NGINX, nginxForTest, withShorterTimeouts } from './support/nginx.ts';
import { outputOf } from './support/test-cluster.ts';

/** With this divisor, 2 s stand for a minute. */
const SPEED_UP = 30;

let cluster: LocalCluster;
let direct: QuorateClient;

beforeAll(async () => {
  if (!hasNginx()) return;
  cluster = await LocalCluster.start({ secure: true, config: { limits: { value_bytes: MAX_VALUE_BYTES } } });
  direct = cluster.connect();
});
beforeEach(({ skip }) => skip(!hasNginx(), NEEDS_NGINX));
afterAll(() => cluster?.close());

const connectTo = (proxy: string): QuorateClient => cluster.connect({ endpoints: [proxy], direct: false });

it('serves other requests during and after waits for a lock of over a minute', async () => {
  const proxy = await nginxForTest(cluster, (example) => withShorterTimeouts(example, SPEED_UP));
  const lock = await direct.lock('long');
  // One wait for each node, because nginx answers 502 once it has given up all of them.
  const waits = cluster.nodes.map(async () => {
    const lease = await direct.grantLease({ ttl: '1m' });
    return rawRequest(proxy, `/v1/locks/long?lease=${lease.id}&wait=${180 / SPEED_UP}s`, { method: 'POST' });
  });
  const responses = await Promise.all(waits);
  expect.soft(responses.map(codeOf)).toEqual(['lock_held', 'lock_held', 'lock_held']);
  expect((await rawRequest(proxy, '/v1/kv/unrelated')).status).toBe(404);
  await lock.release();
});

it('passes on a response that takes the longest timeout', async () => {
  const proxy = await nginxForTest(cluster, (example) => withShorterTimeouts(example, SPEED_UP));
  const target = `/v1/cluster/map?wait_epoch=1000000&timeout=${63_000 / SPEED_UP}ms`;
  const [proxied, expected] = await Promise.all([proxy, cluster.endpoints[0]!].map((url) => rawRequest(url, target)));
  expect([proxied!.status, codeOf(proxied!)]).toEqual([expected!.status, codeOf(expected!)]);
});

it('passes on the largest value and the longest URL', async () => {
  const proxy = await nginxForTest(cluster);
  const value = randomBytes(MAX_VALUE_BYTES);
  expect((await rawRequest(proxy, '/v1/kv/large', { method: 'PUT', body: value })).status).toBe(201);
  expect((await rawRequest(proxy, '/v1/kv/large')).body.equals(value)).toBe(true);
  expect((await rawRequest(proxy, '/v1/kv/large', { method: 'DELETE' })).status).toBe(200);
  const [low, high] = [0x80, 0x81].map((byte) => encodeBytes(Buffer.alloc(MAX_KEY_BYTES, byte)));
  expect((await rawRequest(proxy, `/v1/kv?prefix=${low}&start=${low}&end=${high}`)).status).toBe(200);
});

it('accepts the ETag of a compressed response in If-Match', async () => {
  const proxy = await nginxForTest(cluster);
  await direct.put('text', 'x'.repeat(1_000));
  const { headers } = await rawRequest(proxy, '/v1/kv/text', { headers: { 'Accept-Encoding': 'gzip' } });
  expect(headers).toMatchObject({ 'content-encoding': 'gzip', etag: expect.stringMatching(/^W\//) });
  const put = () =>
    rawRequest(proxy, '/v1/kv/text', { method: 'PUT', body: 'y', headers: { 'If-Match': headers.etag! } });
  expect([(await put()).status, (await put()).status]).toEqual([200, 412]);
});

it.each([
  ['as in the example', '', 256],
  ['with a trailing slash', '/', 256],
  // This one forwards other bytes than ASCII without escapes, which a node rejects.
  ['with the decoded path', '$uri$is_args$args', 128],
])("stores the client's keys unchanged, with proxy_pass %s", async (name, suffix, byteValues) => {
  const proxy = await nginxForTest(cluster, (example) =>
    example.replace(/(location \/ .*?proxy_pass [^;]+)/s, (start) => start + suffix).replace('merge_slashes off;', ''),
  );
  const client = connectTo(proxy);
  const prefix = `keys-${name.length}/`;
  const bytes = Array.from({ length: byteValues }, (_, byte) => Buffer.of(0x61, byte, 0x62));
  const paths = ['a//b', 'a/./b', 'a/../b', '../../../..', 'a/', '%41', '%2F', '{tag}'].map((key) => Buffer.from(key));
  const keys = [...bytes, ...paths].map((key) => Buffer.concat([Buffer.from(prefix), key])).sort(Buffer.compare);
  // One at a time, because the client would send concurrent calls as a batch, with the keys in its body.
  for (const key of keys) await client.put(key, key);
  const { items } = await direct.listPage({ prefix, pageSize: 1_000 });
  expect(items.map(({ key, value }) => [key, value])).toEqual(keys.map((key) => [key, key]));
  await (await client.lock(`${prefix}\0lock`)).release();
  await client.deletePrefix(prefix);
});

it('leaves the path of other clients unchanged', async () => {
  const proxy = await nginxForTest(cluster);
  for (const key of ['a//b', 'a/../b']) {
    expect(jsonOf(await rawRequest(proxy, `/v1/kv/${key}`, { method: 'PUT', body: 'v' }))).toMatchObject({ key });
  }
});

it('delivers the events of a watch at once', async () => {
  const events = connectTo(await nginxForTest(cluster)).watch({ prefix: 'watched/' });
  expect((await events.next()).value).toMatchObject({ type: 'synced' });
  await direct.put('watched/a', 'v');
  expect((await events.next()).value).toMatchObject({ type: 'put' });
  await events.return();
});

it('takes a backup and restores from it', async () => {
  const environment = { QUORATE_ENDPOINTS: await nginxForTest(cluster) };
  const directory = temporaryDirectory();
  await direct.put('saved/a', randomBytes(2 * 1024 * 1024));
  await outputOf(cluster, ['backup', 'create', directory], environment);
  await direct.delete('saved/a');
  await outputOf(cluster, ['restore', directory, '--prefix', 'saved/', '--yes'], environment);
  expect(await direct.count({ prefix: 'saved/' })).toBe(1);
});
