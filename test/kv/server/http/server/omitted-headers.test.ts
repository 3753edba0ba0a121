/** `X-Quorate-Omit`. */
import { afterAll, beforeAll, beforeEach, expect, it, vi } from 'vitest';
import { ApiFixture } from '../api-fixture.js';

const ALL = { 'X-Quorate-Omit': 'browser, routing,session' };
const api = new ApiFixture();
beforeAll(async () => {
  await api.start();
  await api.call('PUT', '/v1/kv/k', { body: 'v' });
});
beforeEach(() => {
  const session = { observe() {}, requiredIndex: () => null, token: () => 'token' };
  vi.spyOn(api.kv, 'openSession').mockReturnValue({ ok: true, value: session });
});
afterAll(() => api.stop());

/** Returns the headers that the response to a GET lacks because of `X-Quorate-Omit`. */
async function omitted(omit: object, more = {}, path = '/v1/kv/k'): Promise<string[]> {
  const full = await api.call('GET', path, { headers: more });
  const { status, headers } = await api.call('GET', path, { headers: { ...more, ...omit } });
  expect(status).toBe(full.status);
  return Object.keys(full.headers)
    .filter((name) => !(name in headers))
    .sort();
}

it.each([
  ['browser', ['content-security-policy', 'cross-origin-resource-policy', 'x-content-type-options']],
  ['routing', ['x-quorate-cluster', 'x-quorate-epoch', 'x-quorate-shard']],
  ['session', ['x-quorate-session']],
])('omits the group %s and nothing else', async (group, names) => {
  expect(await omitted({ 'X-Quorate-Omit': group })).toEqual(names);
});

it('takes several groups', async () => {
  expect(await omitted(ALL)).toHaveLength(7);
});

it('omits nothing from errors, revalidations and responses to browsers', async () => {
  expect(await omitted(ALL, {}, '/v1/kv/missing')).toEqual([]);
  expect(await omitted(ALL, { 'If-None-Match': '*' })).toEqual([]);
  expect(await omitted(ALL, { 'Sec-Fetch-Site': 'same-origin' })).toEqual([]);
});

it.each(['', 'all', 'browser,', 'constructor'])('rejects %j before it writes', async (text) => {
  const reply = await api.call('PUT', '/v1/kv/new', { body: 'v', headers: { 'X-Quorate-Omit': text } });
  expect([reply.status, (await api.call('GET', '/v1/kv/new')).status]).toEqual([400, 404]);
});
