/** Runs `quorate` as the first process of a PID namespace, as a container does. */
import {
  type ChildProcess,
  type ChildProcessWithoutNullStreams,
  execFileSync,
  spawn,
  spawnSync,
} from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { request } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { probe } from '../../src/kv/chaos/testbed/process-cluster.ts';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.ts';
import { PROGRAM } from './support/program.ts';

const UNSHARE = ['--pid', '--fork', '--kill-child', '--mount-proc'];
const STALL_TIMEOUT = { QUORATE_DISK_STALL_TIMEOUT_MS: '6000' };
const EXIT_MS = 20_000;
const ENDLESS_ON_SIGNAL = encodeURIComponent('process.on("SIGUSR2", () => { for (;;); })');

/** The id that the namespace's first process has outside it. */
const firstPid = ({ pid }: ChildProcess): number => Number(readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8'));
const signal = (unshare: ChildProcess, name: NodeJS.Signals) => process.kill(firstPid(unshare), name);

async function exitCode(unshare: ChildProcess): Promise<number | null> {
  await until('the exit', EXIT_MS, async () => unshare.exitCode !== null || unshare.signalCode !== null);
  return unshare.exitCode;
}

describe.skipIf(spawnSync('unshare', [...UNSHARE, 'true']).status !== 0)('as PID 1', () => {
  let dir: string;
  let cluster: LocalCluster;
  let node: LocalNode;
  let variables: NodeJS.ProcessEnv = {};

  beforeAll(async () => {
    dir = mkdtempSync(join(tmpdir(), 'quorate-pid-1-'));
    const source = join(import.meta.dirname, 'support/stall-disk.c');
    execFileSync('gcc', ['-shared', '-fPIC', '-o', join(dir, 'stall.so'), source, '-ldl']);
    const stalling = { LD_PRELOAD: join(dir, 'stall.so'), STALL_FILE: join(dir, 'stall') };
    cluster = await LocalCluster.start({
      nodes: 2,
      shards: 1,
      launch: (id) =>
        id === 'n1'
          ? { prefix: ['unshare', ...UNSHARE], environment: { ...stalling, ...variables }, detached: true }
          : {},
    });
    node = cluster.node('n1');
  });

  afterAll(async () => {
    await cluster.close();
    rmSync(dir, { recursive: true });
  });

  /** Starts the node again with further variables. */
  async function restart(environment: NodeJS.ProcessEnv = {}): Promise<ChildProcess> {
    variables = environment;
    if (node.process !== null) {
      signal(node.process, 'SIGKILL');
      await cluster.whenExited(node);
    }
    await cluster.whenReady(node);
    return node.process!;
  }

  function runCommand(...args: string[]): ChildProcessWithoutNullStreams {
    const command = spawn('unshare', [...UNSHARE, process.execPath, PROGRAM, ...args], { env: cluster.environment });
    onTestFinished(() => void command.kill('SIGKILL'));
    return command;
  }

  it('a node ends if its disk stalls, and again if it restarts on that disk', async () => {
    const running = await restart(STALL_TIMEOUT);
    writeFileSync(join(dir, 'stall'), node.dataDir);
    onTestFinished(() => rmSync(join(dir, 'stall')));
    expect(await exitCode(running)).toBe(137);
    variables = { QUORATE_DISK_STALL_TIMEOUT_MS: '1000' };
    cluster.startNode(node);
    expect(await exitCode(node.process!)).toBe(137);
    expect(cluster.logOf(node)).toMatch(/no progress for 6000 ms.*no progress for 1000 ms/s);
  });

  it('a node ends if its event loop hangs', async () => {
    const running = await restart({
      ...STALL_TIMEOUT,
      NODE_OPTIONS: `--import=data:text/javascript,${ENDLESS_ON_SIGNAL}`,
    });
    signal(running, 'SIGUSR2');
    expect(await exitCode(running)).toBe(137);
    expect(cluster.logOf(node)).toContain('blocked for 6000 ms');
  });

  it('a node ignores SIGHUP, and exits with 0 after SIGTERM', async () => {
    const running = await restart();
    signal(running, 'SIGHUP');
    await cluster.connect().put('after', 'SIGHUP');
    signal(running, 'SIGTERM');
    expect(await exitCode(running)).toBe(0);
  });

  it('a node takes Ctrl-C as one signal', async () => {
    const running = await restart();
    // Like a terminal, this signals the whole process group. `unshare` blocks the signal.
    process.kill(-running.pid!, 'SIGINT');
    expect(await exitCode(running)).toBe(0);
  });

  it('a node exits at once after a second SIGINT', async () => {
    const running = await restart();
    // The shutdown waits for this unfinished request.
    const upload = request(`${node.http}/v1/kv/slow`, { method: 'PUT', headers: { expect: '100-continue' } });
    await once(
      upload.on('error', () => {}),
      'continue',
    );
    signal(running, 'SIGINT');
    await until('the shutdown', EXIT_MS, async () => (await probe(node, '/readyz').catch(() => null))?.status !== 200);
    signal(running, 'SIGINT');
    expect(await exitCode(running)).toBe(130);
  });

  it('a node stops when its development supervisor is gone', async () => {
    const running = await restart();
    running.disconnect();
    expect(await exitCode(running)).toBe(0);
  });

  it('a node reports a wrong setting', async () => {
    const command = runCommand('node', '--config', node.configFile, '--memory=plenty');
    expect(await text(command.stderr)).toMatch(/^quorate: memory: .*\n$/);
    expect(await exitCode(command)).toBe(1);
  });

  it.each([
    ['SIGTERM', 143],
    ['SIGINT', 130],
    ['SIGHUP', 129],
  ] as const)('%s ends a command that does not handle it', async (name, code) => {
    await cluster.whenReady(node);
    const command = runCommand('watch', 'watched');
    const [client, printed] = [cluster.connect(), once(command.stdout, 'data').then(() => true)];
    await until('an event', EXIT_MS, () => Promise.race([printed, client.put('watched', 'v').then(() => false)]));
    signal(command, name);
    expect(await exitCode(command)).toBe(code);
  });

  it('SIGTERM ends the wait for a lock', async () => {
    await cluster.whenReady(node);
    const client = cluster.connect();
    await client.withLock('lock', async () => {
      const command = runCommand('lock', 'lock', '--', 'true');
      const errors = text(command.stderr);
      await until('a waiter', EXIT_MS, async () => (await client.inspectLock('lock'))?.waiters === 1);
      signal(command, 'SIGTERM');
      expect([await exitCode(command), await errors]).toEqual([143, '']);
      expect(await client.inspectLock('lock')).toMatchObject({ waiters: 0 });
    });
  });
});
