/** Packs the client, installs it in an empty project and uses it from Node.js, TypeScript, bundles and a browser. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { build } from 'esbuild';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { HAS_CHROMIUM, launchBrowser, serveBlankSite } from './support/browser.ts';
import { startCluster } from './support/embedded.ts';
import { Project, ROOT } from './support/project.ts';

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
    seen.push(Number.isInteger((await client.admin.locate('a')).slot));
    client.close();
    return seen.join(' ');
  }
  main().then(console.log, (error) => console.log(error.stack));`;
const OUTPUT = 'ff07 not_a_number 400 ["ü"] 31 true';
const IMPORT = "import { QuorateClient, QuorateError } from 'quorate-client';";
const MISTYPED = `
  // @ts-expect-error
  new QuorateClient({ endpoints: [] }).put('k', {});
  // @ts-expect-error
  new QuorateClient({ endpoints: [] }).admin.cluster().then((view) => view.epoch.length);`;
const BUFFER = `
  const result = await new QuorateClient({ endpoints: [] }).get('k');
  const value: Buffer = result!.value;
  // @ts-expect-error
  result!.value.missing;`;
const SAME = `
  import type * as Packed from 'quorate-client';
  import type * as Source from '${ROOT}/src/kv/client/index.ts';
  type Packs = { [Op in Packed.AdminOperation]: [Packed.AdminRequest<Op>, Packed.AdminResponse<Op>] };
  type Sources = { [Op in Source.AdminOperation]: [Source.AdminRequest<Op>, Source.AdminResponse<Op>] };
  const toSource = (packed: [Packs, Packed.ErrorCode, Packed.TxnJson]): [Sources, Source.ErrorCode, Source.TxnJson] => packed;
  const toPacked = (source: ReturnType<typeof toSource>): Parameters<typeof toSource>[0] => source;`;
const TRACED = `
  const { context, trace, ROOT_CONTEXT } = require('@opentelemetry/api');
  const { QuorateClient } = require('quorate-client');
  const span = { traceId: 'a'.repeat(32), spanId: 'b'.repeat(16), traceFlags: 1 };
  context.setGlobalContextManager({ active: () => trace.setSpanContext(ROOT_CONTEXT, span) });
  const send = ({ headers }) => { console.log(headers.traceparent); process.exit(); };
  new QuorateClient({ endpoints: ['http://unused'], direct: false, send }).get('k');`;
const NODE_TYPES = `--typeRoots ${ROOT}/node_modules/@types --types node`;
const FILES = {
  'package.json': '{}',
  'app.mjs': IMPORT + APP,
  'app.cjs': `const { QuorateClient, QuorateError } = require('quorate-client');${APP}`,
  'typed.mts': IMPORT + APP + MISTYPED,
  'typed.cts': IMPORT + APP + MISTYPED,
  'buffer.mts': IMPORT + BUFFER,
  'same.mts': SAME,
  'traced.cjs': TRACED,
};

const typeCheck = (flags: string): Promise<string> =>
  project.run(join(ROOT, 'node_modules/.bin/tsc'), ...`--noEmit --strict --target es2022 ${flags}`.split(' '));

async function bundle(platform: 'node' | 'browser', format: 'esm' | 'cjs'): Promise<string> {
  const outfile = project.path(`${platform}.${format === 'esm' ? 'mjs' : 'cjs'}`);
  const { warnings } = await build({
    entryPoints: [project.path('app.mjs')],
    bundle: true,
    platform,
    format,
    outfile,
    // As the client's guide advises, for the CommonJS dependencies of axios.
    banner: platform === 'node' && format === 'esm' ? { js: 'const require = process.getBuiltinModule;' } : {},
  });
  expect(warnings).toEqual([]);
  return outfile;
}

beforeAll(async () => {
  for (const [name, text] of Object.entries(FILES)) writeFileSync(project.path(name), text);
  await project.pack();
  project.install('quorate-client');
  project.link('opentelemetry-api-1.8', '@opentelemetry/api');
});

afterAll(() => {
  site.close();
  project.remove();
  return cluster.close();
});

test.each(['', '--conditions=browser'])(
  'sends the traceparent of an application on OpenTelemetry 1.8 with node %s',
  async (flags) => {
    expect(await project.run('env', `NODE_OPTIONS=${flags}`, process.execPath, 'traced.cjs')).toMatch(
      /^00-a{32}-b{16}-01$/,
    );
  },
);

test.each(['app.mjs', 'app.cjs'])('runs with node %s', async (args) => {
  expect(await project.run(process.execPath, ...args.split(' '))).toBe(OUTPUT);
});

test.each([
  ['without @types/node', '--module node16 typed.mts typed.cts'],
  ['with @types/node', `--module node16 --lib es2022 ${NODE_TYPES} typed.mts typed.cts buffer.mts`],
  ['for a bundler', '--module preserve --lib es2020,dom typed.mts'],
])('has types %s', async (_, flags) => {
  expect(await typeCheck(`--skipLibCheck false ${flags}`)).toBe('');
});

test('declares the same types of the API as the source', async () => {
  const flags = `--module nodenext --lib esnext --allowImportingTsExtensions --skipLibCheck --exactOptionalPropertyTypes ${NODE_TYPES} same.mts`;
  expect(await typeCheck(flags)).toBe('');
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
