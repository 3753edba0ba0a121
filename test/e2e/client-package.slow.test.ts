/** Packs the client, installs it in an empty project and uses it from Node.js, TypeScript, bundles and a browser. */
import { readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { build } from 'esbuild';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { HAS_CHROMIUM, launchBrowser, serveBlankSite } from './support/browser.js';
import { startCluster } from './support/embedded.js';
import { Project, ROOT } from './support/project.js';

const project = new Project();
const site = await serveBlankSite();
const origin = `http://app.test:${site.port}`;
const cluster = await startCluster({ settings: { 'cors.origins': origin } });

/** Valid as JavaScript and as TypeScript. It opens more watches than a browser has connections, to expose a leak. */
const APP = `
  async function main() {
    const client = new QuorateClient({ endpoints: ${JSON.stringify(cluster.endpoints)} });
    const prefix = Math.random() + '//é';
    const seen = [];
    await Promise.all([...Array(30)].map((_, i) => client.put(prefix + i, Uint8Array.of(0, 255, i).subarray(1))));
    seen.push((await client.get(prefix + 7, { consistency: 'session' }))?.value.toString('hex'));
    seen.push(await client.incr(prefix + 7).catch((error) => error instanceof QuorateError && error.code));
    for (let i = 0; i < 20; i++) for await (const _ of client.watch({ prefix })) break;
    seen.push(await client.watch({ prefix, cursor: '!' }).next().catch((error) => error.status));
    for await (const event of client.watch({ key: prefix })) {
      if (event.type === 'put') { seen.push(event.value); break; }
      await client.withLock('lock', (lock) => client.txn().ifHeld(lock).putJson(prefix, ['ü']).commit());
    }
    seen.push(await client.deletePrefix(prefix));
    client.close();
    return seen.join(' ');
  }
  main().then(console.log, (error) => console.log(error.stack));`;
const OUTPUT = 'ff07 not_a_number 400 ["ü"] 31';
const IMPORT = "import { QuorateClient, QuorateError } from 'quorate-client';";
const MISTYPED = `
  // @ts-expect-error
  new QuorateClient({ endpoints: [] }).put('k', {});
  // @ts-expect-error
  new QuorateClient({ endpoints: [] }).cluster().then((view) => view.epoch.length);`;
const FILES = {
  'package.json': '{}',
  'app.mjs': IMPORT + APP,
  'app.cjs': `const { QuorateClient, QuorateError } = require('quorate-client');${APP}`,
  'typed.mts': IMPORT + APP + MISTYPED,
  'typed.cts': IMPORT + APP + MISTYPED,
};

async function bundle(platform: 'node' | 'browser', format: 'esm' | 'cjs'): Promise<string> {
  const outfile = project.path(`${platform}.${format === 'esm' ? 'mjs' : 'cjs'}`);
  const { warnings } = await build({
    entryPoints: [project.path('app.mjs')],
    bundle: true,
    platform,
    format,
    outfile,
  });
  expect(warnings).toEqual([]);
  return outfile;
}

beforeAll(async () => {
  for (const [name, text] of Object.entries(FILES)) writeFileSync(project.path(name), text);
  await project.pack();
  project.install('quorate-client');
}, 60_000);

afterAll(() => {
  site.close();
  project.remove();
  return cluster.close();
});

test('installs nothing of the server', () => {
  expect(project.dependenciesOf('quorate-client')).toEqual(['@types/node', 'zod']);
  expect(readdirSync(project.path('node_modules/quorate-client/dist/kv'))).toEqual(['api', 'client']);
});

test.each(['app.mjs', 'app.cjs', '--no-experimental-require-module app.cjs'])('runs with node %s', async (args) => {
  expect(await project.run(process.execPath, ...args.split(' '))).toBe(OUTPUT);
});

test('has types for ESM and CommonJS', async () => {
  const flags = '--noEmit --strict --module node16 --target es2022 typed.mts typed.cts';
  expect(await project.run(join(ROOT, 'node_modules/.bin/tsc'), ...flags.split(' '))).toBe('');
});

test.each(['esm', 'cjs'] as const)('bundles for Node.js as %s', async (format) => {
  expect(await project.run(process.execPath, await bundle('node', format))).toBe(OUTPUT);
});

test.skipIf(!HAS_CHROMIUM)('bundles for a browser', async () => {
  const browser = await launchBrowser();
  onTestFinished(() => browser.close());
  const page = await browser.newPage();
  await page.goto(origin);
  const logged = page.waitForEvent('console', (message) => message.type() === 'log');
  await page.addScriptTag({ path: await bundle('browser', 'esm'), type: 'module' });
  expect((await logged).text()).toBe(OUTPUT);
});
