/** Packs the client, installs it in an empty project and uses it from Node.js, TypeScript, bundles and a browser. */
import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { build } from 'esbuild';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { HAS_CHROMIUM, launchBrowser, serveBlankSite } from './support/browser.js';
import { startCluster } from './support/embedded.js';

const ROOT = join(import.meta.dirname, '../..');
const project = mkdtempSync(join(tmpdir(), 'quorate-app-'));
const installed = join(project, 'node_modules/quorate-client');
const dependencies = () => Object.keys(JSON.parse(readFileSync(join(installed, 'package.json'), 'utf8')).dependencies);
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

async function run(program: string, ...args: string[]): Promise<string> {
  const { stdout } = await promisify(execFile)(program, args, { cwd: project, timeout: 25_000 }).catch((error) => {
    throw new Error(error.message + error.stdout);
  });
  return stdout.trim();
}

async function bundle(platform: 'node' | 'browser', format: 'esm' | 'cjs'): Promise<string> {
  const outfile = join(project, `${platform}.${format === 'esm' ? 'mjs' : 'cjs'}`);
  const { warnings } = await build({
    entryPoints: [join(project, 'app.mjs')],
    bundle: true,
    platform,
    format,
    outfile,
  });
  expect(warnings).toEqual([]);
  return outfile;
}

beforeAll(async () => {
  for (const [name, text] of Object.entries(FILES)) writeFileSync(join(project, name), text);
  const tarball = await run(join(ROOT, 'node_modules/.bin/tsx'), join(ROOT, 'deploy/build/pack-client.ts'));
  // Installs without a registry: unpacks the client and links only the dependencies that it declares.
  for (const folder of [installed, join(project, 'node_modules/@types')]) mkdirSync(folder, { recursive: true });
  await run('tar', '-xzf', tarball, '-C', installed, '--strip-components=1');
  for (const name of dependencies()) symlinkSync(join(ROOT, 'node_modules', name), join(project, 'node_modules', name));
}, 60_000);

afterAll(() => {
  site.close();
  rmSync(project, { recursive: true });
  return cluster.close();
});

test('installs nothing of the server', () => {
  expect(dependencies()).toEqual(['@types/node', 'zod']);
  expect(readdirSync(join(installed, 'dist/kv'))).toEqual(['api', 'client']);
});

test.each(['app.mjs', 'app.cjs', '--no-experimental-require-module app.cjs'])('runs with node %s', async (args) => {
  expect(await run(process.execPath, ...args.split(' '))).toBe(OUTPUT);
});

test('has types for ESM and CommonJS', async () => {
  const flags = '--noEmit --strict --module node16 --target es2022 typed.mts typed.cts';
  expect(await run(join(ROOT, 'node_modules/.bin/tsc'), ...flags.split(' '))).toBe('');
});

test.each(['esm', 'cjs'] as const)('bundles for Node.js as %s', async (format) => {
  expect(await run(process.execPath, await bundle('node', format))).toBe(OUTPUT);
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
