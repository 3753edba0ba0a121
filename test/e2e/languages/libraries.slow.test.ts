/** Installs the Python and Go libraries outside the checkout as their pages say, and runs the pages' code and the examples. */
import { type ChildProcess, spawn } from 'node:child_process';
import { cpSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import root from '../../../package.json' with { type: 'json' };
import { LocalCluster, until } from '../support/local-cluster.ts';
import { Project, ROOT } from '../support/project.ts';
import {
  buildGo,
  ENVIRONMENT,
  hasGo,
  NEEDS_GO,
  NEEDS_PYTHON,
  PYTHON,
  pythonHas,
  run,
  WITH_LIBRARY,
} from './toolchains.ts';

const project = new Project();
let cluster: LocalCluster;

beforeAll(async () => {
  cluster = await LocalCluster.start({ shards: 2 });
});
afterAll(async () => {
  await cluster.close();
  project.remove();
});

/** Returns the code blocks of a page, with the test's cluster as their endpoint. */
function blocksOf(language: 'python' | 'go'): string[] {
  const page = readFileSync(join(ROOT, `docs/applications/${language}.md`), 'utf8');
  const blocks = Array.from(page.matchAll(new RegExp(`\`\`\`${language}\n(.*?)\`\`\``, 'gs')), ([, code]) => code!);
  // Both languages share the cluster, so each gets names of its own.
  return blocks.map((code) =>
    code
      .replaceAll('http://127.0.0.1:7001', cluster.endpoints[0]!)
      .replaceAll(/(?<="\{?)(orders|totals)/g, `$1-${language}`),
  );
}

const isConsumer = (code: string): boolean => /campaign\(/i.test(code);

/** Runs two copies of the page's consumer, and keeps killing the older one while entries arrive. */
async function expectEachEntryOnce(language: string, program: string, args: string[], env: NodeJS.ProcessEnv) {
  const client = cluster.connect();
  const log = client.log(`{orders-${language}}`);
  const copies: ChildProcess[] = [];
  const start = () => copies.push(spawn(program, args, { env, stdio: 'inherit' }));
  onTestFinished(() => copies.forEach((copy) => void copy.kill('SIGKILL')));
  const position = async () => Number((await log.info()).consumers[0]?.position ?? 0);
  let [appended, isAppending] = [0, true];
  const appending = (async () => {
    for (; isAppending; appended++) await log.append('shipped').then(() => sleep(5));
  })();
  start();
  for (let kills = 0; kills < 3; kills++) {
    const before = await position();
    await until('progress', 60_000, async () => (await position()) > before + 20);
    start();
    await until('a waiter', 60_000, async () => (await client.inspectLock('leaders/totals'))?.waiters === 1);
    copies[kills]!.kill('SIGKILL');
  }
  isAppending = false;
  await appending;
  await until('the last entry', 60_000, async () => (await log.info()).consumers[0]?.lag === 0);
  expect(String((await client.get(`totals-${language}/shipped`))?.value)).toBe(String(appended));
}

async function expectExampleToCount(program: string, args: string[], env: NodeJS.ProcessEnv): Promise<void> {
  const { stdout } = await run(program, args, { env: { ...env, QUORATE_ENDPOINTS: cluster.endpoints.join(',') } });
  expect(stdout).toMatch(/\ncount: 19\ncount: 20\na former holder can write: false\n$/i);
}

describe('Python', () => {
  const lacksPython = !pythonHas('quorate, flit_core');
  const installedIn = (folder: string) => ({ ...ENVIRONMENT, PYTHONPATH: project.path(folder) });
  const python = async (folder: string, code: string) =>
    (await run(PYTHON, ['-W', 'error', '-c', code], { cwd: project.path(), env: installedIn(folder) })).stdout;
  /** Uses the interpreter's httpx and build backend, so that no registry is needed. */
  const install = (folder: string, source: string) =>
    project.run(PYTHON, '-m', 'pip', 'install', '--no-deps', '--no-build-isolation', `--target=${folder}`, source);

  it("installs the release's wheel, and runs the page and the example", async ({ skip }) => {
    skip(lacksPython, NEEDS_PYTHON);
    const env = { ...ENVIRONMENT, PYTHON, PIP_NO_BUILD_ISOLATION: '0' };
    await run(process.execPath, [join(ROOT, 'deploy/build/pack.ts'), project.path('release'), '--wheel'], { env });
    const wheel = `quorate_client-${root.version}-py3-none-any.whl`;
    expect(await project.run('sh', '-c', 'cd release && sha256sum -c SHA256SUMS')).toContain(`${wheel}: OK`);
    await install('wheel', `release/${wheel}`);
    const blocks = blocksOf('python').filter((code) => !isConsumer(code));
    const fragments = blocks.slice(1, -1).map((code) => code.replaceAll(/^/gm, '    '));
    const lines = (await python('wheel', [blocks[0], ...fragments, blocks.at(-1)].join('\n'))).trimEnd().split('\n');
    expect([lines[0], lines.at(-2), lines.at(-1)]).toEqual(['hello', "1 b'paid'", "[b'1']"]);
    await expectExampleToCount(PYTHON, [join(ROOT, 'examples/python/main.py')], installedIn('wheel'));
  });

  it('copes with forks, cancellations and misuse', async ({ skip }) => {
    skip(lacksPython, NEEDS_PYTHON);
    await run(PYTHON, [join(import.meta.dirname, 'python_test.py'), '-q'], {
      env: { ...WITH_LIBRARY, QUORATE_ENDPOINT: cluster.endpoints[0] },
    });
  });

  it("installs from a Git URL, and counts each entry once with the page's consumer", async ({ skip }) => {
    skip(lacksPython, NEEDS_PYTHON);
    cpSync(join(ROOT, 'clients'), project.path('repository/clients'), { recursive: true });
    const commit = 'git init -q && git add . && git -c user.name=test -c user.email=test@localhost commit -qm test';
    await project.run('sh', '-c', `cd repository && ${commit}`);
    await install('git', `git+file://${project.path('repository')}#subdirectory=clients/python`);
    expect(await python('git', blocksOf('python')[0]!)).toBe('hello\n');
    await expectEachEntryOnce('python', PYTHON, ['-c', blocksOf('python').find(isConsumer)!], installedIn('git'));
  });
});

describe('Go', () => {
  /** Creates a module by the page's commands, and builds a program in it. */
  async function build(name: string, source: string): Promise<string> {
    const cwd = project.path(name);
    mkdirSync(cwd);
    writeFileSync(join(cwd, 'main.go'), source);
    cpSync(join(ROOT, 'clients/go'), project.path('copy/clients/go'), { recursive: true });
    const [, commands] = /```sh\n(.*?)```/s.exec(readFileSync(join(ROOT, 'docs/applications/go.md'), 'utf8'))!;
    const script = `go mod init app\n${commands!.replace('PATH', project.path('copy'))}`;
    await run('sh', ['-ec', script], { cwd, env: ENVIRONMENT });
    return buildGo(cwd, join(cwd, 'app'));
  }

  it('installs from a copy of the repository, and runs the page and the example', async ({ skip }) => {
    skip(!hasGo(), NEEDS_GO);
    const [first, ...fragments] = blocksOf('go').filter((code) => !isConsumer(code));
    expect((await run(await build('first', first!))).stdout).toBe('hello\n');
    const all = first!
      .replace('"fmt"', '"errors"\n"fmt"')
      .replace(/\}\n$/, `${fragments.map((code) => `{\n${code}}\n`).join('')}}\n`);
    const { stdout } = await run(await build('all', `${all}func check(err error) { if err != nil { panic(err) } }`));
    expect(stdout).toMatch(/^hello\n.*\n1: paid\n$/s);
    await expectExampleToCount(await buildGo(join(ROOT, 'examples/go'), project.path('example')), [], ENVIRONMENT);
  });

  it("counts each entry once with the page's consumer", async ({ skip }) => {
    skip(!hasGo(), NEEDS_GO);
    await expectEachEntryOnce('go', await build('consumer', blocksOf('go').find(isConsumer)!), [], ENVIRONMENT);
  });
});
