/** Promotions of a mirror after kills, and its lag over a long distance, on real processes. */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { afterAll, expect, onTestFinished, test } from 'vitest';
import { checkpointKey, stagedKey } from '../../src/kv/api/data/mirror-keys.ts';
import { parseCheckpoint } from '../../src/kv/tools/mirror/checkpoint.ts';
import { Ledger } from '../support/ledger.ts';
import { LocalCluster, until } from './support/local-cluster.ts';
import { PROGRAM } from './support/program.ts';

const WAIT_MS = 90_000;

const primary = await LocalCluster.start({ shards: 3 });
const standby = await LocalCluster.start({ nodes: 2, shards: 2 });
const [source, destination] = [primary.connect(), standby.connect()];
afterAll(() => Promise.all([primary.close(), standby.close()]));

/** Returns a URL that reaches `endpoint` with 80 ms for each round trip. */
async function distant(endpoint: string): Promise<string> {
  const server = createServer({ noDelay: true }, (near) => {
    const far = connect({ port: Number(new URL(endpoint).port), host: '127.0.0.1', noDelay: true });
    for (const [from, to] of [
      [near, far],
      [far, near],
    ] as const) {
      from.on('data', (chunk) => setTimeout(() => to.write(chunk), 40));
      from.on('error', () => {}).on('close', () => setTimeout(() => to.destroy(), 40));
    }
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close());
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

const argsOf = (prefix: string, ...args: string[]) => [PROGRAM, 'mirror', ...args, `--prefix=${prefix}`];
const run = (prefix: string, command: string) =>
  promisify(execFile)(process.execPath, argsOf(prefix, ...command.split(' '), `--to=${standby.endpoints}`));
const checkpointOf = async (prefix: string) =>
  parseCheckpoint((await destination.get(checkpointKey(Buffer.from(prefix))))!.value);

async function startMirror(prefix: string, { from = `${primary.endpoints}`, to = `${standby.endpoints}` } = {}) {
  const child = spawn(process.execPath, argsOf(prefix, `--endpoints=${from}`, `--to=${to}`), {
    stdio: ['ignore', 'ignore', 'inherit'],
  });
  onTestFinished(() => void child.kill('SIGKILL'));
  await until('the first copy', WAIT_MS, async () => (await checkpointOf(prefix)).complete_until_ms);
  return child;
}

/** Repeats `work` in several loops until the returned function is called. */
function repeat(loops: number, work: () => Promise<unknown>): () => Promise<unknown> {
  let isRunning = true;
  const ended = Promise.allSettled(
    Array.from({ length: loops }, async () => {
      while (isRunning) await work();
    }),
  );
  const stop = () => {
    isRunning = false;
    return ended;
  };
  onTestFinished(async () => void (await stop()));
  return stop;
}

const MOMENTS = {
  'between points': async (prefix: string) => (await destination.count({ prefix })) > 100,
  'while a large point is staged': async (prefix: string) =>
    (await destination.count({ prefix: stagedKey(Buffer.from(prefix)) })) > 0,
  'while a large point is applied': async (prefix: string) => ((await checkpointOf(prefix)).staged?.applied ?? 0) > 0,
};

test.each([
  ['command', 'between points'],
  ['source', 'between points'],
  ['source and the command', 'between points'],
  ['command', 'while a large point is staged'],
  ['source', 'while a large point is staged'],
  ['source and the command', 'while a large point is staged'],
  ['command', 'while a large point is applied'],
  ['source', 'while a large point is applied'],
  ['source and the command', 'while a large point is applied'],
  ['command and its successor', 'while a large point is applied'],
] as const)('a promoted bank adds up after a kill of the %s %s', async (victims, moment) => {
  const prefix = `${victims}, ${moment}/`;
  const ledger = new Ledger(source, Math.random, prefix);
  await ledger.transfer();
  const stopWriters = repeat(3, () => ledger.transfer());
  // The distance makes each step of a point last long enough to be seen.
  const to = await distant(standby.endpoints[0]!);
  let mirror = await startMirror(prefix, { to });
  if (moment !== 'between points') {
    mirror.kill('SIGSTOP');
    for (let i = 0; i < 24; i++) await ledger.transfer(300_000);
    mirror.kill('SIGCONT');
  }
  await until(moment, WAIT_MS, () => MOMENTS[moment](prefix));
  if (victims.includes('successor')) {
    mirror.kill('SIGKILL');
    const { owner } = await checkpointOf(prefix);
    mirror = await startMirror(prefix, { to });
    await until('the successor', WAIT_MS, async () => (await checkpointOf(prefix)).owner !== owner);
  }
  if (victims.includes('command')) mirror.kill('SIGKILL');
  void stopWriters();
  if (victims.includes('source')) {
    await Promise.all(primary.nodes.map((node) => primary.kill(node)));
    onTestFinished(async () => {
      for (const node of primary.nodes) primary.startNode(node);
      await primary.whenHealthy();
    }, WAIT_MS);
  }
  await expect(destination.put(`${prefix}stray`, 'v')).rejects.toMatchObject({ code: 'read_only', status: 409 });
  const { stdout } = await run(prefix, 'promote -o json');
  expect(await ledger.audit(destination)).toBeGreaterThan(0);
  expect(JSON.parse(stdout).mirrors).toMatchObject([{ state: 'promoted', consistent: true, read_only: false }]);
  expect(await destination.count({ prefix: stagedKey(Buffer.from(prefix)) })).toBe(0);
});

test('status and promote say that a full copy is not consistent', async () => {
  await run('copy/', 'reset --yes');
  for (const command of ['status', 'promote']) expect((await run('copy/', command)).stderr).toContain('not consistent');
});

test('status shows the protection, and warns where clients may have written', async () => {
  await startMirror('shown/');
  expect(await run('shown/', 'status')).toMatchObject({
    stdout: expect.stringMatching(/READ-ONLY\n.* yes +yes/),
    stderr: '',
  });
  const { protection: _, ...unprotected } = await checkpointOf('shown/');
  await destination.putJson(checkpointKey(Buffer.from('open/')), unprotected);
  const { stdout, stderr } = await run('open/', 'status');
  expect([stdout, stderr]).toEqual([expect.stringMatching(/ yes +no/), expect.stringContaining('may have written')]);
  expect((await run('open/', 'promote')).stderr).toContain('may have written');
});

test('status does not take a mirror of 0.4.0 for an unfinished copy', async () => {
  const checkpoint = { owner: 'old', cursor: 'c', copy_from: null, complete_until_ms: 1, promoted: false };
  await destination.putJson(checkpointKey(Buffer.from('old/')), checkpoint);
  expect((await run('old/', 'status')).stderr).toContain('release 0.4.0 has mirrored it');
});

test('a large value that changes often does not delay other keys over a long distance', async ({ annotate }) => {
  await startMirror('far/', { from: await distant(primary.endpoints[0]!) });
  let changes = 0;
  repeat(1, () => Promise.all([source.put('far/hash', String(++changes).padEnd(5_000)), sleep(55)]));
  let lagMs = 0;
  await until('400 changes', WAIT_MS, async () => {
    lagMs = Math.max(lagMs, Date.now() - (await checkpointOf('far/')).complete_until_ms!);
    return changes >= 400;
  });
  await annotate(`highest lag: ${lagMs} ms`);
  expect(lagMs).toBeLessThan(6_000);
});
