/** Runs real nodes, with disks and sockets, inside the test process. */
import { once } from 'node:events';
import { mkdirSync, readdirSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { dirname, join } from 'node:path';
import { pino } from 'pino';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import * as limits from '../../../src/kv/config/resources/process-limits.ts';
import { ClusterNode } from '../../../src/kv/node/cluster-node.ts';
import { openIdentity, saveIdentity, savePeers } from '../../../src/kv/node/identity.ts';
import { type KvRequest, loadNodeConfig, type RunningNode, startNode } from '../../../src/kv/node/index.ts';
import { saveFence } from '../../../src/kv/node/marker-files.ts';
import { freePorts } from '../../e2e/support/ports.ts';
import { get, put } from '../../support/sim-cluster.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

let root: string;
let ports: number[];
let logs: string[];
const running: RunningNode[] = [];

beforeEach(async () => {
  root = temporaryDirectory();
  ports = await freePorts(4);
  logs = [];
});

afterEach(async () => {
  await Promise.all(running.splice(0).map((node) => node.close()));
  vi.restoreAllMocks();
});

const dataDir = (n: number): string => join(root, `n${n}`);
const httpPort = (n: number): number => ports[n - 1]!;
const peerAddress = (n: number): string => `127.0.0.1:${ports[n + 1]}`;
const bootstrap = () => ({ 'bootstrap.nodes': `n1=${peerAddress(1)},n2=${peerAddress(2)}`, 'bootstrap.shards': '1' });

async function start(n: number, flags: Record<string, string> = bootstrap(), http = true): Promise<RunningNode> {
  const listen = { 'listen.http': `127.0.0.1:${httpPort(n)}`, 'listen.peer': peerAddress(n) };
  const loaded = loadNodeConfig({ env: {}, flags: { id: `n${n}`, data_dir: dataDir(n), ...listen, ...flags } });
  if (!loaded.ok) throw new Error(loaded.error);
  const logger = pino({}, { write: (line) => logs.push(`n${n} ${JSON.parse(line).msg}`) });
  const node = await startNode(loaded.config, { logger, http });
  running.push(node);
  return node;
}

const execute = ({ kv }: RunningNode, request: KvRequest) =>
  new Promise((done) => kv.execute(request, { timeoutMs: 20_000, noForward: false, requestId: 'test' }, done));

it('rejects a replaced peer that connects while the node is still starting', async () => {
  await start(2);
  openIdentity(dataDir(1), 'n1');
  saveFence(dataDir(1), openIdentity(dataDir(2), 'n2').incarnation, 'replaced');
  const startClusterNode = ClusterNode.start;
  vi.spyOn(ClusterNode, 'start').mockImplementationOnce(async (...args) => {
    await vi.waitFor(() => expect(logs.join()).toContain('n2 was replaced'), 10_000);
    return startClusterNode(...args);
  });
  await start(1);
});

it('hides its data from other users in a data_dir that the operator has created', async () => {
  mkdirSync(join(dataDir(1), 'log'), { recursive: true, mode: 0o755 });
  await start(1);
  for (const name of ['log', 'state']) expect(statSync(join(dataDir(1), name)).mode & 0o777).toBe(0o700);
});

it('serves in-process requests without HTTP and writes to the given logger', async () => {
  const [n1, n2] = [await start(1, bootstrap(), false), await start(2)];
  expect(n1.http).toBeNull();
  await expect(fetch(`http://127.0.0.1:${httpPort(1)}/livez`)).rejects.toThrow();
  expect(await execute(n1, put('k', 'v', { idempotencyKey: 't' }))).toMatchObject({ kind: 'stored' });
  expect(await (await fetch(`${n2.http}/v1/kv/k`)).text()).toBe('v');
  await Promise.all([n1.close(), n1.closed]);
  expect(logs).toEqual(expect.arrayContaining(['n1 node started', 'n1 node stopped']));
});

it('releases its ports and locks after a fatal error', async () => {
  const n1 = await start(1);
  // Makes it impossible to save the cluster id.
  const obstacle = join(dataDir(1), 'node.json.new');
  mkdirSync(obstacle);
  await start(2);
  await expect(n1.closed).rejects.toThrow('EISDIR');
  await vi.waitFor(() => expect(logs).toContain('n1 node stopped'), 20_000);
  expect(await execute(n1, get('k'))).toMatchObject({ error: { code: 'unavailable' } });

  rmSync(obstacle, { recursive: true });
  expect(await execute(await start(1), put('k', 'v', { idempotencyKey: 't' }))).toMatchObject({ kind: 'stored' });
});

it('releases its ports and locks after a failed start', async () => {
  const blocker = createServer().listen(httpPort(1), '127.0.0.1');
  await once(blocker, 'listening');
  await expect(start(1).finally(() => blocker.close())).rejects.toThrow('EADDRINUSE');
  const { http } = await start(1);
  expect((await fetch(`${http}/livez`)).status).toBe(200);
});

it('requires bootstrap, join or saved peers', async () => {
  const startError = (flags: Record<string, string>) => start(1, flags).catch((error: Error) => error.message);
  const message = `${dataDir(1)} holds no cluster: set bootstrap to create one, or join to join one`;
  expect(await startError({})).toBe(message);
  // Makes a start that passes the check fail at the next step.
  writeFileSync(join(dataDir(1), 'log'), '');
  expect(await startError({})).toBe(message);
  expect(await startError({ join: peerAddress(2) })).not.toBe(message);
  const peers = new Map([['n2', { address: peerAddress(2), incarnation: null }]]);
  savePeers(dataDir(1), openIdentity(dataDir(1), 'n1'), peers);
  expect(await startError({})).not.toBe(message);
});

/** Leaves n1 with the data directory of a member. */
async function stoppedMember() {
  await (await start(1)).close();
  const identity = { ...openIdentity(dataDir(1), 'n1'), clusterId: 'c0ffee' };
  saveIdentity(dataDir(1), identity);
  const log = join(dataDir(1), 'log');
  return { identity, segment: join(log, readdirSync(log).find((name) => name.endsWith('.wal'))!) };
}

it.each<[string, (segment: string) => void, string[]]>([
  ['lost', (segment) => rmSync(dirname(segment), { recursive: true }), []],
  ['on a newly formatted volume', (segment) => renameSync(segment, join(dirname(segment), 'lost+found')), []],
  ['unreadable', (segment) => writeFileSync(segment, Buffer.alloc(100_000, 0xab)), ['log']],
])('starts as a new incarnation and keeps the old files if the log is %s', async (_, destroy, kept) => {
  const { identity, segment } = await stoppedMember();
  destroy(segment);
  await start(1);
  expect(openIdentity(dataDir(1), 'n1')).toEqual({
    ...identity,
    incarnation: expect.not.stringMatching(identity.incarnation),
  });
  const quarantine = join(dataDir(1), 'quarantine', identity.incarnation);
  expect(readdirSync(quarantine).sort()).toEqual([...kept, 'node.json', 'state']);
  expect(openIdentity(quarantine, 'n1')).toEqual(identity);
});

it('keeps its incarnation if the log cannot be opened for another reason', async () => {
  const { identity } = await stoppedMember();
  await start(1);
  await expect(start(1)).rejects.toThrow('in use');
  expect(openIdentity(dataDir(1), 'n1')).toEqual(identity);
});

it('does not start if only node.json is lost', async () => {
  await stoppedMember();
  rmSync(join(dataDir(1), 'node.json'));
  await expect(start(1)).rejects.toThrow('has a log but no node.json');
});

it('does not bootstrap more shards than fit, and starts with fewer', async () => {
  vi.spyOn(limits, 'readResources').mockReturnValue({ openFiles: 1_024, memoryBytes: 2 ** 36, nodes: 1 });
  const starting = start(1, { ...bootstrap(), 'bootstrap.shards': '350' });
  await expect(starting).rejects.toThrow(/351 replicas.*ulimit -n\) from 1024 to 4096, or lower bootstrap.shards/);
  await start(1);
});

it('does not begin recovery while other code holds nearly all descriptors', async () => {
  vi.spyOn(limits, 'countOpenFiles').mockReturnValue(limits.readResources(1).openFiles - 1);
  await expect(start(1)).rejects.toThrow(/too many open files.*ulimit -n/);
});
