/** Tries to exhaust the file descriptors of real nodes. */
import { execFileSync, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readdirSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { jsonOf, rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { encodeHello } from '../../src/raft/transport/handshake.ts';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.ts';

const HAS_PRLIMIT = spawnSync('prlimit', ['--version']).status === 0;
if (!HAS_PRLIMIT) console.warn('skipping descriptor limit tests: prlimit not found');

describe.skipIf(!HAS_PRLIMIT)('with ulimit -n 1024', () => {
  const sockets = new Set<Socket>();
  let limit = 1_024;
  let cluster: LocalCluster;
  let n1: LocalNode;
  let n3: LocalNode;
  const launch = () => ({ prefix: ['sh', '-c', `ulimit -n ${limit}; exec "$@"`, 'sh'] });

  beforeAll(async () => {
    // With such a short log, every large write makes the replicas open new files.
    cluster = await LocalCluster.start({ launch, config: { raft: { snapshot_log_bytes: 65_536 } } });
    [n1, n3] = [cluster.node('n1'), cluster.node('n3')];
  });
  afterAll(() => cluster?.close());
  afterEach(() => {
    limit = 1_024;
    for (const socket of sockets) socket.destroy();
    sockets.clear();
  });

  /** Holds 1,100 connections that send only `greeting`, and reopens those that the node closes. */
  async function flood(address: string, greeting: (i: number) => string | Buffer): Promise<void> {
    const connected = new Set<number>();
    const open = (i: number): void => {
      const socket = connect(Number(address.split(':').at(-1)), '127.0.0.1', () => connected.add(i));
      sockets.add(socket);
      socket
        .on('error', () => {})
        .resume()
        .write(greeting(i));
      socket.on('close', () => setTimeout(() => sockets.delete(socket) && open(i), 1_000));
    };
    for (let i = 0; i < 1_100; i++) open(i);
    await until('all connections', 60_000, async () => connected.size === 1_100);
  }

  /** Overwrites one key several times, each time on a new connection, and returns the last value. */
  async function write(node: LocalNode): Promise<Buffer> {
    const values = Array.from({ length: 8 }, () => randomBytes(100_000));
    for (const body of values) {
      const headers = { Connection: 'close', 'Idempotency-Key': body.toString('hex', 0, 8) };
      expect((await rawRequest(node.http, '/v1/kv/k', { method: 'PUT', headers, body })).status).toBeLessThan(300);
    }
    return values.at(-1)!;
  }

  function expectWithinBudget(): void {
    expect(cluster.logOf(n3)).not.toMatch(/EMFILE|open files/);
    expect(readdirSync(`/proc/${n3.process!.pid}/fd`).length).toBeLessThan(820);
  }

  it.each([
    ['silent connections', () => ''],
    ['unknown nodes', (i: number) => encodeHello({ clusterId: null, node: `x${i}`, incarnation: 'i', target: 'n3' })],
  ])('lets a restarted peer in while 1,100 %s hold the peer port', async (_name, greeting) => {
    await flood((await cluster.map()).nodes[2]!.peer, greeting);
    const n2 = cluster.node('n2');
    await Promise.all([cluster.kill(n1), cluster.kill(n2)]);
    // A quorum now needs a new connection from n1 to n3.
    await cluster.whenReady(n1);
    await write(n3);
    expectWithinBudget();
    await cluster.whenReady(n2);
  });

  it('serves new clients while 1,100 silent connections hold the HTTP port', async () => {
    await flood(n3.http, () => '');
    await write(n3);
    expectWithinBudget();
    const metrics = (await rawRequest(n3.http, '/metrics')).body.toString();
    expect(metrics).toMatch(/^quorate_budget_limit\{.*"connections".* 625$/m);
  });

  it('rejects excess watches with 429 and keeps serving other requests', async () => {
    await flood(n3.http, (i) => `GET /v1/watch?key=w${i} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n`);
    await until('watches to be rejected', 30_000, async () => {
      const response = await fetch(`${n3.http}/v1/watch`, { signal: AbortSignal.timeout(2_000) });
      return response.status === 429 && (await response.text()).includes('too many watches');
    });
    await write(n3);
    expectWithinBudget();
  });

  it('recovers without exiting after every descriptor was taken', async () => {
    const { pid } = n3.process!;
    execFileSync('prlimit', [`--pid=${pid}`, '--nofile=8:']);
    await write(n1);
    await until('n3 to notice', 30_000, async () => cluster.logOf(n3).includes('waiting for file descriptors'));
    const value = await write(n1);
    execFileSync('prlimit', [`--pid=${pid}`, '--nofile=1024:']);
    const local = () => rawRequest(n3.http, '/v1/kv/k?consistency=stale', { headers: { 'X-Quorate-No-Forward': '1' } });
    await until('n3 to catch up', 30_000, async () => (await local()).body.equals(value));
    expect(n3.process?.pid).toBe(pid);
    expect(cluster.logOf(n3)).not.toMatch(/damaged|corrupt|fatal/);
  });

  it('rejects 350 shards and names the limit', async () => {
    const response = await rawRequest(n1.http, '/v1/admin/reshard', { method: 'POST', body: '{"shards":350}' });
    expect(jsonOf(response)).toMatchObject({ status: 422, detail: expect.stringContaining('-n) from 1024 to 4096') });
    expect((await cluster.map()).shards).toHaveLength(2);
  });

  it('explains a restart under too low a limit, and starts once it is raised', async () => {
    await cluster.kill(n3);
    limit = 64;
    await expect(cluster.whenReady(n3)).rejects.toThrow(/n3 hosts 3 replicas.*\(ulimit -n\) from 64 to 128$/);
    limit = 128;
    await cluster.whenReady(n3);
    await write(n3);
  });
});
