/** Packs Quorate and uses it from a project that has only its runtime dependencies. */

import { spawnSync } from 'node:child_process';
import { cpSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join, posix } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { parse } from 'yaml';
import root from '../../package.json' with { type: 'json' };
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { RespClient } from '../../src/kv/chaos/support/resp-client.ts';
import { cleanEnvironment } from '../kv/cli/run-cli.ts';
import { Child } from '../support/child.ts';
import { needsPatchedLevelDb } from '../support/table-damage.ts';
import { LocalCluster } from './support/local-cluster.ts';
import { DEV_OFFSETS, freePortWith } from './support/ports.ts';
import { Project, ROOT } from './support/project.ts';

const project = new Project();
const DIST = project.path('node_modules/quorate/dist');
const MAIN = join(DIST, 'kv/cli/main.js');
const LIB = join(DIST, 'kv/lib');

const read = (path: string): string => readFileSync(join(DIST, '..', path), 'utf8');
const quorate = (...args: string[]) => project.run(process.execPath, MAIN, ...args);

beforeAll(async () => {
  await project.pack();
  project.install('quorate');
  project.link('@opentelemetry/api');
});
afterAll(() => project.remove());

test('has checksums, one version, and no script', async () => {
  const { version } = root;
  expect(await project.run('sh', '-c', 'cd release && sha256sum -c SHA256SUMS')).toBe(
    `quorate-${version}.tgz: OK\nquorate-client-${version}.tgz: OK\nquorate-${version}.cdx.json: OK`,
  );
  expect(await project.run(MAIN, '--version')).toBe(version);
  expect(parse(read('deploy/helm/Chart.yaml'))).toMatchObject({ version, appVersion: version });
  expect(read('CHANGELOG.md')).toContain(`\n## ${version} - `);
  expect(JSON.parse(read('package.json')).scripts).toBeUndefined();
  expect(readdirSync(join(DIST, '../deploy'))).toEqual(expect.arrayContaining(['quorate@.service', 'monitoring']));
});

/** Returns the paths of a package's files, from its root. */
const filesOf = async (name: string): Promise<string[]> =>
  (await project.run('tar', '-tzf', project.tarball(name))).split('\n').map((path) => path.replace('package/', ''));

test.each(['quorate', 'quorate-client'])('has every file that a document in %s links to', async (name) => {
  const files = await filesOf(name);
  const targets: string[] = [];
  for (const page of files.filter((file) => file.endsWith('.md') && !file.startsWith('node_modules/'))) {
    const text = await project.run('tar', '-xzOf', project.tarball(name), `package/${page}`);
    for (const link of text.match(/(?<=\]\(|^\[.+\]: |(?:src|href)=")[\w./@-]+(?=[#)"]|$)/gm) ?? [])
      targets.push(posix.join(posix.dirname(page), link).replace(/\/$/, ''));
  }
  if (name === 'quorate')
    expect(targets).toEqual(expect.arrayContaining(['docs/images/how-it-works.svg', 'examples/go']));
  expect(targets.filter((path) => !files.some((file) => `${file}/`.startsWith(`${path}/`)))).toEqual([]);
});

test("has no link in the client's README to a file that its package lacks", async () => {
  const readme = await project.run('tar', '-xzOf', project.tarball('quorate-client'), join('package', 'README.md'));
  expect(readme.match(/\]\((?!#|https:)[^)]*\)/g)).toBeNull();
  expect(readme).toContain('(`docs/api.md#expiry`)');
});

test('lists installed libraries in the shrinkwrap, and bundled ones too in the SBOM', () => {
  const shrinkwrap = read('npm-shrinkwrap.json');
  const sbom = readFileSync(project.path(`release/quorate-${root.version}.cdx.json`), 'utf8');
  const names = ['express', 'qs', 'lua-redis-wasm', 'preact', 'vitest'];
  expect(names.filter((name) => shrinkwrap.includes(`"node_modules/${name}"`))).toEqual(['express', 'qs']);
  expect(names.filter((name) => !sbom.includes(`"pkg:npm/${name}@`))).toEqual(['vitest']);
  expect(shrinkwrap + sbom, 'names no registry').not.toContain('.tgz');
});

test('runs nodes with their console and Lua engine, and the CLI', async () => {
  const cluster = await LocalCluster.start({ nodes: 2, shards: 1, redis: true, launch: () => ({ main: MAIN }) });
  onTestFinished(() => cluster.close());
  const endpoints = `--endpoints=${cluster.endpoints}`;
  await quorate('put', 'k', 'v', endpoints);
  expect(await quorate('get', 'k', endpoints)).toBe('v');
  expect(`${(await rawRequest(cluster.endpoints[0]!, '/ui/')).body}`).toContain('<title>Quorate</title>');
  const redis = await RespClient.connect(cluster.nodes[0]!.redis!);
  onTestFinished(() => redis.close());
  expect(await redis.call('EVAL', 'return cjson.encode({1})', 0)).toBe('[1]');
});

test.each(['quorate', 'quorate-client'])('runs a secure embedded cluster with the client of %s', async (name) => {
  if (name === 'quorate-client') project.install(name);
  const app = `
    import { QuorateClient } from '${name}';
    import { startCluster } from 'quorate/embedded';
    const { client, close } = await startCluster({ nodes: 2, secure: true });
    [new QuorateClient({ endpoints: ['http://unused'] })].fill(client);
    await client.put('k', 'v');
    console.log(client instanceof QuorateClient, String((await client.get('k'))?.value));
    await close();`;
  for (const file of ['app.mjs', 'app.mts']) writeFileSync(project.path(file), app);
  expect(await project.run(process.execPath, 'app.mjs')).toBe('true v');
  const flags = '--noEmit --strict --module node16 --target es2022 app.mts';
  expect(await project.run(join(ROOT, 'node_modules/.bin/tsc'), ...flags.split(' '))).toBe('');
});

test('runs an example from the package, beside the installed client', async () => {
  const output = await project.run(process.execPath, join(DIST, '../examples/service-discovery.js'));
  expect(output).toContain('instances: none');
});

test.for(['before', 'after'])(
  'embeds the patched LevelDB without affecting a `level` imported %s it',
  async (order, context) => {
    needsPatchedLevelDb(context);
    // The application shares the installed copy of `level` with Quorate.
    const level = `await import('${join(DIST, '../node_modules/level/index.js')}')`;
    const app = `
    import { createRequire } from 'node:module';
    ${order === 'before' ? level : ''};
    const { client, close } = await (await import('quorate/embedded')).startCluster({ nodes: 2 });
    const db = new (${level}).Level('own');
    await db.put('k', 'v');
    const { cache } = createRequire(import.meta.url);
    const binding = Object.values(cache).find(({ id }) => id.endsWith('classic-level/binding.js')).exports;
    const binary = Object.values(cache).find(({ id, exports }) => id.endsWith('.node') && exports === binding);
    console.log((await client.admin.cluster()).nodes[0].leveldb, binary.id);
    await close();`;
    writeFileSync(project.path('level.mjs'), app);
    expect(await project.run(process.execPath, 'level.mjs')).toMatch(
      /^patched .*node_modules\/classic-level\/prebuilds/,
    );
  },
);

/** Returns a copy of the installed package whose LevelDB binary does not load, and the path of that binary. */
function packageForAnotherSystem(name: string): { copy: string; binary: string } {
  const copy = project.path(name);
  cpSync(join(DIST, '..'), copy, { recursive: true });
  const binaries = join(copy, `dist/leveldb/prebuilds/${process.platform}-${process.arch}`);
  const binary = join(binaries, readdirSync(binaries).find((each) => each.endsWith('.node'))!);
  writeFileSync(binary, 'for another system');
  return { copy, binary };
}

/** A real compilation takes a minute. This compiler checks the binding's sources, and links by copying `result`. */
function quickCompiler(name: string, result: string): string {
  const script = `case "$*" in
    --version) ;;
    *' binding.cc '*) exec c++ -fsyntax-only "$@" ;;
    *' -c '*) ;;
    *) for output; do :; done; echo >> "$0.links"; cp "${result}" "$output" ;;
  esac`;
  writeFileSync(project.path(name), script);
  return `sh ${project.path(name)}`;
}

test('compiles LevelDB by compile.js only if its binary does not load', (context) => {
  needsPatchedLevelDb(context);
  const { copy, binary } = packageForAnotherSystem('compiled');
  const compile = (CXX: string) =>
    spawnSync(process.execPath, ['dist/leveldb/compile.js'], {
      cwd: copy,
      env: { ...process.env, CXX },
      encoding: 'utf8',
    });
  const failed = (text: string) => ({ status: 1, stderr: expect.stringContaining(text) });
  expect(compile('missing-compiler')).toMatchObject(failed('found no C++ compiler (tried missing-compiler)'));
  expect(compile(quickCompiler('bad', MAIN))).toMatchObject(failed('cannot build the patched LevelDB'));
  const good = binary.replace(copy, join(DIST, '..'));
  expect(compile(quickCompiler('good', good))).toMatchObject({
    status: 0,
    stderr: expect.stringMatching(/^compiling.*\n$/),
  });
  expect(readFileSync(binary).equals(readFileSync(good))).toBe(true);
  expect(compile('missing-compiler')).toMatchObject({ status: 0, stderr: '' });
  const shipped = spawnSync(process.execPath, [join(DIST, 'leveldb/compile.js')], { env: {}, encoding: 'utf8' });
  expect(shipped).toMatchObject({ status: 0, stderr: '' });
});

test.for(['package', 'cache'])(
  'compiles LevelDB once, into the %s, when nodes first need it',
  async (place, context) => {
    needsPatchedLevelDb(context);
    const { copy, binary } = packageForAnotherSystem(`first-start-${place}`);
    if (place === 'cache') {
      // Even root cannot create a directory below a file.
      rmSync(join(copy, 'dist/leveldb/prebuilds'), { recursive: true });
      writeFileSync(join(copy, 'dist/leveldb/prebuilds'), '');
    }
    const [CXX, cache] = [quickCompiler(place, binary.replace(copy, join(DIST, '..'))), join(copy, 'cache')];
    const environment = { QUORATE_DEV_CHILD: '0', QUORATE_LEVELDB: '', CXX, XDG_CACHE_HOME: cache };
    const launch = () => ({ main: join(copy, 'dist/kv/cli/main.js'), environment });
    const cluster = await LocalCluster.start({ nodes: 3, shards: 1, launch });
    onTestFinished(() => cluster.close());
    expect((await cluster.clusterView()).nodes.map(({ leveldb }) => leveldb)).toEqual(Array(3).fill('patched'));
    expect(readFileSync(project.path(`${place}.links`), 'utf8')).toBe('\n');
    expect(existsSync(cache)).toBe(place === 'cache');
  },
);

test('names the version of Node.js that it needs, in one line', () => {
  const run = (version: string) => {
    const preload = `data:text/javascript,Object.defineProperty(process.versions, 'node', { value: '${version}' })`;
    return spawnSync(process.execPath, ['--import', preload, MAIN, '--version'], { encoding: 'utf8' });
  };
  for (const version of ['20.19.0', '26.9.1'])
    expect(run(version)).toMatchObject({
      status: 1,
      stdout: '',
      stderr: `quorate: needs Node.js 26.15 or newer, but this is ${version}\n`,
    });
  for (const version of ['26.15.0', '27.0.0']) expect(run(version).status).toBe(0);
});

// pnpm fails on a dependency that has one.
test('leaves no library with an install script to the package manager', () => {
  const packages = Object.entries<Record<string, unknown>>(JSON.parse(read('npm-shrinkwrap.json')).packages);
  const withScript = packages.filter(([, { hasInstallScript }]) => hasInstallScript).map(([path]) => path);
  expect(withScript).toContain('node_modules/classic-level');
  return expect(filesOf('quorate')).resolves.toEqual(
    expect.arrayContaining(withScript.map((path) => `${path}/package.json`)),
  );
});

test.for(['does not load on', 'has not been built for'])(
  'refuses to run a node if the patched LevelDB %s this system, but runs dev',
  async (problem, context) => {
    needsPatchedLevelDb(context);
    const { copy, binary } = packageForAnotherSystem(problem);
    if (problem.includes('built')) rmSync(binary);
    const start = (...args: string[]): Child => {
      const env = cleanEnvironment({ QUORATE_LEVELDB: '', CXX: 'missing-compiler' });
      const child = new Child(process.execPath, [join(copy, 'dist/kv/cli/main.js'), ...args], { cwd: copy, env });
      onTestFinished(async () => void (await child.end()));
      return child;
    };
    const advice = new RegExp(`${problem} this system.*found no C\\+\\+ compiler.*install one`);
    const port = await freePortWith(DEV_OFFSETS);
    const listen = [`--listen-http=127.0.0.1:${port}`, `--listen-peer=127.0.0.1:${port + 100}`];
    const node = start('node', '--id=n1', '--data-dir=data', `--join=127.0.0.1:${port + 101}`, ...listen);
    await node.prints('LevelDB');
    expect(node.err).toMatch(advice);
    expect([await node.exited, existsSync(join(copy, 'data'))]).toEqual([1, false]);
    const dev = start('dev', '--nodes=2', `--port=${port}`);
    await dev.prints('Ctrl-C');
    expect([dev.out, dev.err]).toEqual([expect.stringContaining('Ctrl-C'), expect.stringMatching(advice)]);
  },
);

test('runs a node on the published LevelDB if told to, and says so', async (context) => {
  needsPatchedLevelDb(context);
  const { copy } = packageForAnotherSystem('unloadable');
  const environment = { QUORATE_DEV_CHILD: '0', QUORATE_LEVELDB: 'published', CXX: 'missing-compiler' };
  const launch = (id: string) =>
    id === 'n2'
      ? { main: join(copy, 'dist/kv/cli/main.js'), environment }
      : { main: MAIN, environment: { QUORATE_DEV_CHILD: '0' } };
  const cluster = await LocalCluster.start({ nodes: 2, shards: 1, launch });
  onTestFinished(() => cluster.close());
  const [patched, published] = [cluster.node('n1'), cluster.node('n2')];
  expect(await quorate('status', `--endpoints=${patched.http}`)).toContain('published LevelDB binding on n2 does');
  expect((await cluster.clusterView()).nodes.map(({ leveldb }) => leveldb)).toEqual(['patched', 'published']);
  expect(`${(await rawRequest(patched.http, '/metrics')).body}`).toMatch(/^quorate_leveldb_patched\S* 1$/m);
  expect(`${(await rawRequest(published.http, '/metrics')).body}`).toMatch(/^quorate_leveldb_patched\S* 0$/m);
  await cluster.kill(published, 'SIGTERM');
  expect(cluster.logOf(published)).toMatch(/is set to published.*using the published LevelDB/);
  expect(cluster.logOf(patched)).not.toContain('published');

  environment.QUORATE_LEVELDB = 'patched';
  cluster.startNode(published);
  expect((await cluster.whenExited(published)).code).toBe(1);
  expect(cluster.logOf(published)).toContain('QUORATE_LEVELDB is set to patched, but');
});

test('can load every part that is imported on demand, such as trace export and S3', async () => {
  const chunks = readdirSync(LIB).filter((name) => name.endsWith('.js') && !/^(main|[a-z-]+-worker)\.js$/.test(name));
  expect(chunks).toEqual(expect.arrayContaining([expect.stringMatching(/^otlp-export/), expect.stringMatching(/^s3/)]));
  const script = 'for (const path of process.argv.slice(1)) await import(path)';
  await project.run(process.execPath, '--input-type=module', '-e', script, ...chunks.map((name) => join(LIB, name)));
});

test.each([
  ['kv/lib', ['lua-redis-wasm']],
  ['kv/client', ['axios', 'buffer']],
  ['console', ['preact', 'uplot', '@fontsource-variable/inter']],
])('ships license texts for the libraries in dist/%s', (folder, libraries) => {
  const notices = readFileSync(join(DIST, folder, 'THIRD-PARTY-LICENSES.txt'), 'utf8').split(/^=== (?=\S+ \d)/m);
  const names = (list: string[]) => list.map((notice) => notice.split(' ')[0]);
  expect(names(notices)).toEqual(expect.arrayContaining(libraries));
  const grant = /permission (is hereby|to)|redistribution and use|licensed under|apache license/i;
  expect(names(notices.slice(1).filter((notice) => !grant.test(notice)))).toEqual([]);
});
