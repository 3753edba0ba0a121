/** How the built console is served: redirects, security headers, compression and caching. */
import { gunzipSync } from 'node:zlib';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { ApiFixture } from './api-fixture.ts';

const api = new ApiFixture();
beforeAll(() => api.start());
afterAll(() => api.stop());

it.each(['/', '/ui'])('redirects %s to the console', async (path) => {
  expect(await api.call('GET', path)).toMatchObject({ status: 302, headers: { location: '/ui/' } });
});

it('allows only its own script, and no framing', async () => {
  const policy = (await api.call('GET', '/ui/')).headers['content-security-policy'];
  expect(policy).toMatch(/^default-src 'none'; script-src 'sha256-[^' ]+';.* frame-ancestors 'none'/);
  expect(policy).not.toContain('unsafe');
});

it('compresses the page for clients that accept it', async () => {
  const { body } = await api.call('GET', '/ui/', { headers: { 'Accept-Encoding': 'br, gzip' } });
  expect(gunzipSync(body).equals((await api.call('GET', '/ui/')).body)).toBe(true);
  expect(body.length).toBeLessThan(200_000);
});

it('lets browsers revalidate their copy', async () => {
  const { headers } = await api.call('GET', '/ui/');
  const statusFor = async (etag = '') => (await api.call('GET', '/ui/', { headers: { 'If-None-Match': etag } })).status;
  expect(headers['cache-control']).toBe('no-cache');
  expect([await statusFor(headers.etag), await statusFor('W/"older"')]).toEqual([304, 200]);
});

it('serves no other file and accepts no other method', async () => {
  expect((await api.call('GET', '/ui/../../package.json')).status).toBe(404);
  expect((await api.call('POST', '/ui/')).status).toBe(405);
});
