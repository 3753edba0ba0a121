/** Uses a real cluster from Python and Go: through a client generated from `/openapi.json`, and with the examples. */
import { execFile, spawnSync } from 'node:child_process';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { LocalCluster, until } from '../support/local-cluster.ts';
import { FaultyProxy } from './faulty-proxy.ts';

const PYTHON = process.env['E2E_PYTHON'] ?? 'python3';
const EXAMPLES = join(import.meta.dirname, '../../../examples');
const NEEDS_PYTHON = 'needs E2E_PYTHON with the packages of test/e2e/languages/requirements.txt';
const ENVIRONMENT = { ...process.env, NO_PROXY: '127.0.0.1', PYTHONDONTWRITEBYTECODE: '1', PYTHONUTF8: '1' };
const run = promisify(execFile);
const lacks = (module: string): boolean => spawnSync(PYTHON, ['-c', `import ${module}`]).status !== 0;

let cluster: LocalCluster;

beforeAll(async () => {
  cluster = await LocalCluster.start();
});
afterAll(() => cluster.close());

it('generates a Python client without warnings, which works with binary and text values', async ({ skip, signal }) => {
  skip(lacks('openapi_python_client, requests'), NEEDS_PYTHON);
  const url = cluster.endpoints[0]!;
  // The generator formats its output with ruff, and warns if that is not on the PATH.
  const scripts = await run(PYTHON, ['-c', 'import sysconfig; print(sysconfig.get_path("scripts"))']);
  const env = { ...ENVIRONMENT, PATH: `${scripts.stdout.trim()}:${process.env['PATH']}`, PYTHONPATH: cluster.dir };
  const options = { cwd: cluster.dir, env, signal };
  const flags = [`--url=${url}/openapi.json`, '--meta=none', '--output-path=quorate_api', '--fail-on-warning'];
  const { stdout, stderr } = await run(PYTHON, ['-m', 'openapi_python_client', 'generate', ...flags], options);
  expect(stdout + stderr).not.toMatch(/warning/i);
  expect((await run(PYTHON, [join(import.meta.dirname, 'generated-client.py'), url], options)).stdout).toBe('ok\n');
});

it('keeps dot segments in the keys and lock names of the Python example', async ({ skip, signal }) => {
  skip(lacks('requests'), NEEDS_PYTHON);
  const names = ['users/../admin', 'users/./Zoë', 'users/.', '.', '..', '../../cluster', 'users/%2E%2E/.x'];
  const script = `
import sys, quorate
client = quorate.Client([sys.argv[1]])
for name in sys.argv[2:]:
    with client.lock(name):
        keys = [item["key"] for item in client.request("GET", "/v1/kv", params={"prefix": name}).json()["items"]]
    print(client.request("PUT", "/v1/kv/" + name).json()["key"], name in keys)`;
  const options = { cwd: join(EXAMPLES, 'python'), env: ENVIRONMENT, signal };
  const { stdout } = await run(PYTHON, ['-c', script, cluster.endpoints[0]!, ...names], options);
  expect(stdout.trimEnd().split('\n')).toEqual(names.map((name) => `${name} True`));
});

/** Prints "synced", and then each put under the prefix in its second argument, in hexadecimal, until the key "end". */
const WATCHERS = {
  python: `
import sys, quorate
for event, data in quorate.Client([sys.argv[1]]).watch(sys.argv[2]):
    if event == "synced":
        print(event, flush=True)
        input()
    if event == "put":
        print(data["key"].hex(), data["value"].hex())
        if data["key"].endswith(b"end"):
            break`,
  go: `package main
import ("context"; "fmt"; "net/http"; "os"; "strings")
func main() {
  client := &Client{Endpoints: os.Args[1:2], HTTP: http.DefaultClient}
  panic(client.Watch(context.Background(), os.Args[2], func(event Event) {
    if event.Type == "synced" { fmt.Println(event.Type); fmt.Scanln() }
    if event.Type == "put" { fmt.Printf("%x %x\\n", event.Key, event.Value) }
    if strings.HasSuffix(event.Key, "end") { os.Exit(0) }
  }))
}`,
};

async function expectWatchToDecode(command: string, args: string[], prefix: string, signal: AbortSignal) {
  const client = cluster.connect();
  const expected: string[] = [];
  async function put(name: Buffer | string, value: Buffer | string, isExpected = true): Promise<void> {
    const key = Buffer.concat([Buffer.from(prefix), Buffer.from(name)]);
    await client.put(key, value);
    if (isExpected) expected.push(`${key.toString('hex')} ${Buffer.from(value).toString('hex')}`);
  }
  await put(Buffer.of(0xfe), Buffer.of(0xff, 0));
  expected.push('synced');
  const options = { cwd: join(EXAMPLES, 'python'), env: ENVIRONMENT, signal };
  const running = run(command, [...args, cluster.endpoints[0]!, prefix], options);
  let output = '';
  running.child.stdout!.on('data', (text) => (output += text));
  await Promise.race([running, until('the watch to start', 30_000, async () => output.includes('synced'))]);
  await put('separators', 'a\u2028b\u0085c');
  await put('empty', '');
  await put(Buffer.of(0xff, 0x2f, 0x2e), Buffer.alloc(5_000, 0xff));
  await put('replaced', 'x'.repeat(5_000), false);
  await put('replaced', 'y'.repeat(5_000));
  await put('deleted', 'x'.repeat(5_000), false);
  await client.delete(`${prefix}deleted`);
  await put('end', 'Zoë');
  // The watcher has waited for this line, so that the large values have changed before it can fetch them.
  running.child.stdin!.end('\n');
  expect((await running).stdout.trimEnd().split('\n')).toEqual(expected);
}

it('decodes keys and values, and fetches omitted ones, in the watch of the Python example', async (test) => {
  test.skip(lacks('requests'), NEEDS_PYTHON);
  await expectWatchToDecode(PYTHON, ['-c', WATCHERS.python], '{python}/', test.signal);
});

it('does the same in the watch of the Go example', { timeout: 300_000 }, async ({ skip, signal }) => {
  skip(spawnSync('go', ['version']).status !== 0, 'needs Go');
  const cwd = join(cluster.dir, 'watcher');
  cpSync(join(EXAMPLES, 'go'), cwd, { recursive: true });
  writeFileSync(join(cwd, 'main.go'), WATCHERS.go);
  await run('go', ['build', '-buildvcs=false', '-o', 'watcher'], {
    cwd,
    env: { ...process.env, CGO_ENABLED: '0' },
    signal,
  });
  await expectWatchToDecode(join(cwd, 'watcher'), [], '{go}/', signal);
});

/** Runs an example behind a `FaultyProxy`, and kills the node that serves its watch while it counts. */
async function expectExampleToSurvive(command: string, args: string[], signal: AbortSignal): Promise<void> {
  for (const node of cluster.nodes) await cluster.whenReady(node);
  const proxy = await FaultyProxy.start(cluster.nodes);
  onTestFinished(() => proxy.close());
  const env = { ...ENVIRONMENT, QUORATE_ENDPOINTS: proxy.endpoints.join(',') };
  const running = run(command, args, { env, signal });
  let output = '';
  running.child.stdout!.on('data', (text) => (output += text));
  await Promise.race([running, until('the count to reach 5', 60_000, async () => /count=([5-9]|\d\d)/.test(output))]);
  await cluster.kill(proxy.watches.at(-1)!.node);

  const lines = (await running).stdout.trimEnd().split('\n');
  expect(lines.filter((line) => !line.startsWith('watch:'))).toEqual([
    'name: Zoë',
    'holding the lock',
    'counted to 20',
    'write by a former holder: rejected',
  ]);
  expect(proxy.renewals).toBeGreaterThan(0);

  const copies = lines.filter((line) => line.startsWith('watch:')).map((line) => line.slice('watch:'.length).trim());
  expect(copies.slice(0, 4)).toEqual(['expired=x', '', 'interrupted=x', '']);
  // The initial state can have any count. From there on, each change must arrive exactly once.
  const counts = copies.flatMap((copy) => /^count=(\d+) name=Zoë$/.exec(copy)?.[1] ?? []).map(Number);
  expect(counts).toEqual(Array.from({ length: 21 - counts[0]! }, (_, i) => counts[0]! + i));
  expect(counts.length).toBeGreaterThan(1);
  const cursors = proxy.watches.map(({ cursor }) => cursor);
  expect(cursors.slice(0, 4)).toEqual(['', 'expired', '', expect.stringMatching(/\./)]);
}

it('runs the Python example through lost responses, resets and the death of a node', async ({ skip, signal }) => {
  skip(lacks('requests'), NEEDS_PYTHON);
  await expectExampleToSurvive(PYTHON, [join(EXAMPLES, 'python/main.py')], signal);
});

// The first run compiles the standard library.
it('runs the Go example through the same failures', { timeout: 300_000 }, async ({ skip, signal }) => {
  skip(spawnSync('go', ['version']).status !== 0, 'needs Go');
  const program = join(cluster.dir, 'example');
  const env = { ...process.env, CGO_ENABLED: '0' };
  await run('go', ['build', '-buildvcs=false', '-o', program], { cwd: join(EXAMPLES, 'go'), env, signal });
  await expectExampleToSurvive(program, [], signal);
});

it('runs the Go example with a lease of a minute, which Go prints as 1m0s', { timeout: 300_000 }, async (test) => {
  test.skip(spawnSync('go', ['version']).status !== 0, 'needs Go');
  const cwd = join(cluster.dir, 'edited');
  cpSync(join(EXAMPLES, 'go'), cwd, { recursive: true });
  const setConstant = (file: string, name: string, value: string) => {
    const parts = readFileSync(join(cwd, file), 'utf8').split(new RegExp(`\\b${name} += .*`));
    expect(parts).toHaveLength(2);
    writeFileSync(join(cwd, file), parts.join(`${name} = ${value}`));
  };
  setConstant('lock.go', 'leaseTTL', 'time.Minute');
  setConstant('main.go', 'steps', '1');
  const env = { ...ENVIRONMENT, CGO_ENABLED: '0', QUORATE_ENDPOINTS: cluster.endpoints.join(',') };
  const { stdout } = await run('go', ['run', '-buildvcs=false', '.'], { cwd, env, signal: test.signal });
  expect(stdout).toContain('counted to 1\n');
});
