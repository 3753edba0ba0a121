/** Starts, stops, kills and restarts `quorate dev`, and checks that it leaves no process behind. */
import { execSync, spawnSync } from 'node:child_process';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { until } from '../../src/kv/chaos/support/until.ts';
import { Child } from '../support/child.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { nodeEnvironment } from './support/local-cluster.ts';
import { DEV_OFFSETS, freePortWith } from './support/ports.ts';
import { PROGRAM } from './support/program.ts';

/** Starts `quorate dev` and waits until it is ready. Also returns the endpoints that it printed. */
async function startDev(data: string, port: number, ...flags: string[]) {
  const dev = new Child(process.execPath, [PROGRAM, 'dev', '--data', data, '--port', String(port), ...flags]);
  onTestFinished(async () => void (await dev.end()));
  await dev.prints('Ctrl-C');
  return { dev, endpoints: [...dev.out.matchAll(/^ +n\d+ +(https?:\S+)/gm)].map((match) => match[1]!) };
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
function nodesOf({ process: { pid } }: Child): readonly number[] {
  const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim();
  return children === '' ? [] : children.split(' ').map(Number);
}

async function expectCleanStop(dev: Child, signal: NodeJS.Signals): Promise<void> {
  const nodes = nodesOf(dev);
  expect(await dev.end(signal)).toBe(0);
  expect(nodes.filter(isAlive)).toEqual([]);
}

it('keeps its data, and leaves no process behind, when a node and then the supervisor are killed', async () => {
  const [data, port] = [temporaryDirectory(), await freePortWith(DEV_OFFSETS)];
  const { dev, endpoints } = await startDev(data, port);
  const values = () => Promise.all(endpoints.map(async (url) => String((await rawRequest(url, '/v1/kv/k')).body)));
  expect(endpoints).toEqual([0, 1, 2].map((i) => `http://127.0.0.1:${port + i}`));
  expect(dev.out).toMatch(/^web console: http:\/\/127\.0\.0\.1:\d+\/ui\/$/m);
  expect((await rawRequest(endpoints[0]!, '/v1/kv/k', { method: 'PUT', body: 'v' })).status).toBe(201);
  process.kill(nodesOf(dev)[1]!, 'SIGKILL');
  await dev.prints('restarting');
  await expect.poll(values, { timeout: 45_000 }).toEqual(['v', 'v', 'v']);

  const nodes = nodesOf(dev);
  expect(nodes).toHaveLength(3);
  await dev.end('SIGKILL');
  await until('all nodes to exit', 30_000, async () => !nodes.some(isAlive));

  const { dev: second } = await startDev(data, port, '--no-restart');
  expect(await values()).toEqual(['v', 'v', 'v']);
  process.kill(nodesOf(second)[0]!, 'SIGKILL');
  await second.prints('not restarting');
  await expectCleanStop(second, 'SIGINT');
});

it('prints working commands with --secure, and stays secure until --fresh', async ({ skip }) => {
  const [data, port] = [join(temporaryDirectory(), "it's data"), await freePortWith(DEV_OFFSETS)];
  const shell = (script: string) => execSync(script, { encoding: 'utf8', stdio: 'pipe', env: nodeEnvironment() });
  const { dev: first } = await startDev(data, port, '--secure');
  const token = readFileSync(join(data, 'root.token'), 'utf8').trim();
  const [curl, redisCli] = [/^curl .*/m.exec(first.out)![0], /^.*redis-cli .*/m.exec(first.out)![0]];
  expect(first.out).not.toContain(token);
  // Every user of the machine can read the arguments of a process.
  const printArguments = [curl, redisCli].map((line) => line.replace(/curl|redis-cli/, 'echo')).join(';');
  expect(shell(printArguments)).not.toContain(token);
  shell(curl);
  await expectCleanStop(first, 'SIGTERM');
  const { dev: second, endpoints } = await startDev(data, port);
  expect(endpoints).toContain(`https://127.0.0.1:${port}`);
  expect(shell(`${/^export .*/m.exec(first.out)![0]}; '${PROGRAM}' get greeting`)).toBe('hello');
  const hasRedisCli = spawnSync('redis-cli', ['--version']).status === 0;
  if (hasRedisCli) expect(shell(`${redisCli} INCR visits`)).toBe('1\n');
  await expectCleanStop(second, 'SIGTERM');

  writeFileSync(join(data, 'certs/mine.key'), 'x');
  expect((await startDev(data, port, '--fresh')).endpoints).toContain(`http://127.0.0.1:${port}`);
  expect(readdirSync(join(data, 'certs'))).toEqual(['mine.key']);
  expect(readdirSync(data).filter((name) => name.startsWith('root'))).toEqual([]);
  skip(!hasRedisCli, 'the line for Redis needs redis-cli');
});
