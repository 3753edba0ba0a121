/** Attacks a real cluster from pages in Chromium, and checks that legitimate pages still work. */
import type { Browser, Page } from 'playwright-core';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { HAS_CHROMIUM, launchBrowser, type Site, serveBlankSite } from './support/browser.ts';
import { LocalCluster } from './support/local-cluster.ts';

const SCRIPT = `globalThis.ran = true; fetch('/v1/admin/reshard', { method: 'POST', body: '{"shards":3}' })`;
const XHTML = `<html xmlns="http://www.w3.org/1999/xhtml"><script>${SCRIPT}</script></html>`;
const SVG = `<svg xmlns="http://www.w3.org/2000/svg"><script>${SCRIPT}</script></svg>`;

describe.skipIf(!HAS_CHROMIUM)('in a browser', () => {
  let cluster: LocalCluster;
  let browser: Browser;
  let site: Site;
  let page: Page;
  let node: string;
  let origins: Record<'own' | 'configured' | 'foreign', string>;

  beforeAll(async () => {
    [site, browser] = await Promise.all([serveBlankSite(), launchBrowser()]);
    const configured = `http://localhost:${site.port}`;
    cluster = await LocalCluster.start({
      config: { cors: { origins: [configured] } },
      launch: (id) => (id === 'n1' ? { environment: { QUORATE_ADVERTISE_HTTP: 'kv.test:80' } } : {}),
    });
    node = cluster.node('n1').http;
    origins = { own: node, configured, foreign: `http://evil.test:${site.port}` };
  });
  afterAll(() => Promise.all([browser?.close(), cluster?.close(), site?.close()]));
  beforeEach(async () => {
    page = await browser.newPage();
  });
  afterEach(() => page.close());

  const visit = (origin: keyof typeof origins) => page.goto(`${origins[origin]}/livez`);
  const plans = async () => (await rawRequest(node, '/v1/admin/reshard')).body.toString();
  /** To such a URL, as to any plain HTTP address on a network, the browser sends no `Sec-Fetch-*` headers. */
  const byName = (url: string) => url.replace('127.0.0.1', 'kv.test');

  async function store(type: string, body: string): Promise<string> {
    const stored = await rawRequest(node, '/v1/kv/value', { method: 'PUT', headers: { 'Content-Type': type }, body });
    expect(stored.status).toBeLessThan(300);
    return `${node}/v1/kv/value`;
  }

  const loadScript = (src: string) =>
    page.evaluate(`new Promise((done) => document.body.append(Object.assign(document.createElement('script'), {
      src: '${src}', onload: () => done('ran'), onerror: () => done('blocked') })))`);

  it('a foreign page cannot reshard with a text/plain POST or a beacon', async () => {
    const before = await plans();
    await visit('foreign');
    for (const base of [node, byName(node)]) {
      await page.evaluate(`navigator.sendBeacon('${base}/v1/admin/reshard', '{"shards":3}');
        fetch('${base}/v1/admin/reshard', { method: 'POST', mode: 'no-cors', body: '{"shards":3}' }).catch(() => {})`);
    }
    expect(await plans()).toBe(before);
  });

  it('a foreign page cannot submit a form', async () => {
    await visit('foreign');
    await page.setContent(`<form method="post" action="${node}/v1/admin/reshard/p1/cancel"><button>Go</button></form>`);
    const [response] = await Promise.all([page.waitForResponse(/cancel$/), page.click('button')]);
    expect(response.status()).toBe(403);
  });

  it('a name that was rebound to the node cannot read from it', async () => {
    const url = await store('text/plain', 'secret');
    expect((await page.goto(byName(url)))?.status()).toBe(200);
    expect((await page.goto(url.replace('127.0.0.1', 'evil.test')))?.status()).toBe(403);
  });

  it.each([
    ['text/xsl', XHTML],
    ['text/plain, text/xsl', XHTML],
    ['text/html', XHTML],
    ['image/svg+xml', SVG],
  ])('a value of type %s does not run when it is opened', async (type, body) => {
    await page.goto(await store(type, body));
    expect(await page.evaluate('[document.querySelectorAll("script").length, "ran" in globalThis]')).toEqual([
      1,
      false,
    ]);
  });

  it('a PDF is downloaded instead of opened', async () => {
    await expect(page.goto(await store('application/pdf', '%PDF-1.4'))).rejects.toThrow('Download is starting');
  });

  it.each(['own', 'configured', 'foreign'] as const)('a value does not run as a script: %s origin', async (origin) => {
    const url = await store('text/javascript', '');
    await visit(origin);
    expect([await loadScript(url), await loadScript(byName(url))]).toEqual(['blocked', 'blocked']);
  });

  it.each([
    ['module', 'import(url)'],
    ['worker', 'new Promise((onmessage, onerror) => Object.assign(new Worker(url), { onmessage, onerror }))'],
    ['service worker', 'navigator.serviceWorker.register(url)'],
  ])('a value does not run as a %s, even if it is cached', async (_kind, load) => {
    const url = await store('text/javascript', 'globalThis.postMessage?.(1)');
    await visit('own');
    const attempt = `fetch('${url}').then(({ url }) => ${load}.then(() => 'ran', () => 'blocked'))`;
    expect(await page.evaluate(attempt)).toBe('blocked');
  });

  it.each(['own', 'configured'] as const)('a page of the %s origin can use the API', async (origin) => {
    await visit(origin);
    const seen = await page.evaluate(async (url) => {
      const put = await fetch(url, { method: 'PUT', body: 'v' });
      const headers = { 'Content-Type': 'application/json', 'X-Quorate-Session': '', 'Last-Event-ID': '' };
      const post = await fetch(new URL('/v1/admin/reshard/p9/pause', url), { method: 'POST', headers });
      return [put.status, put.headers.has('ETag'), await (await fetch(url)).text(), post.status];
    }, `${node}/v1/kv/${origin}`);
    expect(seen).toEqual([201, true, 'v', 404]);
  });
});
