/** Starts, stops, kills and restarts `quorate dev`, and checks that it leaves no process behind. */
import { type ChildProcess, execSync, spawn, spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, describe, expect, it } from 'vitest';
import { type ExitStatus, nodeEnvironment } from './support/local-cluster.js';
import { DEV_OFFSETS, freePortWith } from './support/ports.js';
import { PROGRAM } from './support/program.js';
import { rawRequest } from './support/raw-http.js';
import { until } from './support/until.js';

const READY_MS = 45_000;

interface Dev {
  readonly process: ChildProcess;
  readonly exited: Promise<ExitStatus>;
  out(): string;
  err(): string;
}

const running: Dev[] = [];
const directories: string[] = [];
afterEach(async () => {
  for (const dev of running.splice(0)) {
    const nodes = nodesOf(dev);
    dev.process.kill('SIGKILL');
    await dev.exited;
    for (const pid of nodes) if (isAlive(pid)) process.kill(pid, 'SIGKILL');
  }
  for (const directory of directories.splice(0)) rmSync(directory, { recursive: true, force: true });
});

function newDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-dev-'));
  directories.push(directory);
  return join(directory, 'data');
}

function startDev(data: string, port: number, ...flags: string[]): Dev {
  const args = [PROGRAM, 'dev', '--data', data, '--port', String(port), ...flags];
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'pipe'], env: nodeEnvironment() });
  let out = '';
  let err = '';
  child.stdout.on('data', (chunk: Buffer) => {
    out += chunk;
  });
  child.stderr.on('data', (chunk: Buffer) => {
    err += chunk;
  });
  const exited = new Promise<ExitStatus>((done) => child.once('close', (code, signal) => done({ code, signal })));
  const dev = { process: child, exited, out: () => out, err: () => err };
  running.push(dev);
  return dev;
}

/** Resolves with the endpoints that it printed. */
async function whenReady(dev: Dev): Promise<readonly string[]> {
  await until('dev to be ready', READY_MS, async () => {
    if (dev.process.exitCode !== null) return true;
    return dev.out().includes('Ctrl-C');
  });
  expect(dev.process.exitCode, dev.err()).toBeNull();
  const endpoints = [...dev.out().matchAll(/^ +n\d+ +(https?:\S+)/gm)].map((match) => match[1]!);
  expect(endpoints).toHaveLength(3);
  return endpoints;
}

function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
  } catch {
    return false;
  }
  // A zombie still accepts signals.
  return !/^State:\s+Z/m.test(readFileSync(`/proc/${pid}/status`, 'utf8'));
}

/** Returns the pids of the running node processes. */
function nodesOf({ process: { pid } }: Dev): readonly number[] {
  if (pid === undefined || !isAlive(pid)) return [];
  const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim();
  return children === '' ? [] : children.split(' ').map(Number);
}

const put = async (base: string, key: string, body: string): Promise<number> =>
  (await rawRequest(base, `/v1/kv/${key}`, { method: 'PUT', body })).status;
const get = async (base: string, key: string): Promise<string> => {
  const response = await rawRequest(base, `/v1/kv/${key}`);
  return `${response.status} ${response.body}`;
};

async function stop(dev: Dev, nodes: readonly number[], signal: NodeJS.Signals): Promise<ExitStatus> {
  dev.process.kill(signal);
  const ended = await dev.exited;
  expect(nodes.filter(isAlive)).toEqual([]);
  return ended;
}

describe('quorate dev', () => {
  it('prints its endpoints, keeps its data and stops all nodes on SIGTERM and SIGINT', async () => {
    const data = newDirectory();
    const port = await freePortWith(DEV_OFFSETS);
    const first = startDev(data, port);
    const endpoints = await whenReady(first);
    expect(endpoints).toEqual([0, 1, 2].map((i) => `http://127.0.0.1:${port + i}`));
    expect(first.out()).toMatch(/^web console: http:\/\/127\.0\.0\.1:\d+\/ui\/$/m);
    expect(first.out().match(/^curl .*$/gm)).toHaveLength(3);
    for (const [i, base] of endpoints.entries()) expect(await put(base, `dev${i}`, `value ${i}`)).toBe(201);
    const nodes = nodesOf(first);
    expect(nodes).toHaveLength(3);
    expect(await stop(first, nodes, 'SIGTERM')).toEqual({ code: 0, signal: null });

    const second = startDev(data, port);
    await whenReady(second);
    for (const [i, base] of endpoints.entries())
      expect(await get(base, `dev${(i + 1) % 3}`)).toBe(`200 value ${(i + 1) % 3}`);
    expect(await stop(second, nodesOf(second), 'SIGINT')).toEqual({ code: 0, signal: null });
  });

  it('restarts a killed node, and its nodes exit when it is killed', async () => {
    const data = newDirectory();
    const dev = startDev(data, await freePortWith(DEV_OFFSETS));
    const endpoints = await whenReady(dev);
    await put(endpoints[0]!, 'before', 'x');
    const before = nodesOf(dev);
    process.kill(before[1]!, 'SIGKILL');
    await until(
      'the node to restart',
      15_000,
      async () => nodesOf(dev).filter((pid) => !before.includes(pid)).length === 1,
    );
    await until('all nodes to be ready', 30_000, async () => {
      const responses = await Promise.all(endpoints.map((base) => rawRequest(base, '/readyz')));
      return responses.every(({ status }) => status === 200);
    });
    for (const base of endpoints) expect(await get(base, 'before')).toBe('200 x');

    const nodes = nodesOf(dev);
    expect(nodes).toHaveLength(3);
    dev.process.kill('SIGKILL');
    await dev.exited;
    await until('all nodes to exit', 10_000, async () => !nodes.some(isAlive));

    const after = startDev(data, Number(new URL(endpoints[0]!).port));
    expect(await whenReady(after)).toEqual(endpoints);
    expect(await get(endpoints[2]!, 'before')).toBe('200 x');
  });

  it('does not restart a killed node with --no-restart', async () => {
    const dev = startDev(newDirectory(), await freePortWith(DEV_OFFSETS), '--no-restart');
    const endpoints = await whenReady(dev);
    const [killed, ...others] = nodesOf(dev);
    process.kill(killed!, 'SIGKILL');
    await until('dev to report the exit', 10_000, async () => dev.err().includes('not restarting'));
    const served = await until('the others to serve', 15_000, async () => {
      const responses = await Promise.allSettled(endpoints.map((base) => put(base, 'after', 'x')));
      return responses.filter((response) => response.status === 'fulfilled' && response.value < 300).length === 2;
    });
    expect(served).toBe(true);
    expect(nodesOf(dev)).toEqual(others);
  });

  it.each([0, 2, 101])('exits with 1 and names the port if the port at offset %i is in use', async (offset) => {
    const port = await freePortWith(DEV_OFFSETS);
    const server = createServer();
    await new Promise<void>((done) => server.listen(port + offset, '127.0.0.1', done));
    try {
      const dev = startDev(newDirectory(), port);
      expect(await dev.exited).toEqual({ code: 1, signal: null });
      const lines = dev.err().trim().split('\n');
      expect(lines).toHaveLength(1);
      expect(lines[0]).toContain(String(port + offset));
      expect(dev.out()).toBe('');
    } finally {
      await new Promise((done) => server.close(done));
    }
  });
});

it('prints working commands with --secure, and stays secure without it', async ({ skip }) => {
  const [data, port] = [`${newDirectory()} it's`, await freePortWith(DEV_OFFSETS)];
  const shell = (script: string) => execSync(script, { encoding: 'utf8', stdio: 'pipe', env: nodeEnvironment() });
  const first = startDev(data, port, '--secure');
  await whenReady(first);
  expect(first.out()).not.toContain(readFileSync(join(data, 'root.token'), 'utf8').trim());
  shell(/^curl .*/m.exec(first.out())![0]);
  first.process.kill('SIGTERM');
  await first.exited;
  expect(await whenReady(startDev(data, port))).toContain(`https://127.0.0.1:${port}`);
  expect(shell(`${/^export .*/m.exec(first.out())![0]}; '${PROGRAM}' get greeting`)).toBe('hello');
  skip(spawnSync('redis-cli', ['--version']).status !== 0, 'the last line needs redis-cli');
  expect(shell(`${/^redis-cli .*/m.exec(first.out())![0]} INCR visits`)).toBe('1\n');
});
