/** Which node an error names, and how the client treats a node that belongs to no cluster. */
import { expect, test } from 'vitest';
import { type HttpSend, NotSent, QuorateClient } from '../../../src/kv/client/index.ts';
import { fixture, JumpingClock, json, problem, raw } from './fake-cluster.ts';

const MEMBER = { 'x-quorate-cluster': 'c' };
const NOT_JOINED = problem(503, 'unavailable', { detail: 'this node has not joined' }, { 'x-quorate-epoch': '0' });

test.each([
  [503, 'unavailable', 'detail of unavailable (reported by http://a:1)'],
  [500, 'internal', 'detail of internal (reported by http://a:1)'],
  [401, 'unauthenticated', 'detail of unauthenticated (reported by http://a:1)'],
  [403, 'permission_denied', 'detail of permission_denied'],
])('names the node that has responded with %i', async (status, code, message) => {
  const { client } = fixture(() => problem(status, code, {}, MEMBER), { endpoints: ['http://a:1'] });
  await expect(client.get('k')).rejects.toMatchObject({ message });
});

/** The node at `http://empty` belongs to no cluster. */
function clientWith(member: HttpSend) {
  const urls: string[] = [];
  const send: HttpSend = async (request) => {
    if (request.url.includes('/v1/kv')) urls.push(request.url);
    return request.url.startsWith('http://empty') ? NOT_JOINED : member(request);
  };
  const endpoints = ['http://a', 'http://empty'];
  const options = { endpoints, send, clock: new JumpingClock(), clusterId: 'c', direct: false };
  return { client: new QuorateClient(options), urls };
}

test('stops sending calls to a node outside the cluster', async () => {
  const { client, urls } = clientWith(async ({ url }) => (url.includes('/v1/kv') ? raw('v') : json(200, {}, MEMBER)));
  for (let i = 0; i < 10; i++) await client.get('k');
  expect(urls.filter((url) => url.startsWith('http://empty')).length).toBeLessThanOrEqual(1);
});

test('reports why the members have failed, rather than a node outside the cluster', async () => {
  const { client } = clientWith(() => Promise.reject(new NotSent('refused')));
  for (const timeoutMs of [1_000, 2_000, 3_000, 4_000])
    await expect(client.get('k', { timeoutMs })).rejects.toThrow('request to http://a failed: refused');
});

test.each([true, false])(
  'quotes the only running node of a cluster that has not formed (failFast: %s)',
  async (failFast) => {
    const endpoints = ['http://a', 'http://empty', 'http://b'];
    const { client } = fixture(({ url }) => (url.startsWith('http://empty') ? NOT_JOINED : new NotSent('refused')), {
      endpoints,
      failFast,
    });
    await expect(client.get('k')).rejects.toThrow(/refused; this node has not joined \(reported by http:..empty\)$/);
  },
);
