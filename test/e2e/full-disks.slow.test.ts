/** Real nodes with full disks reject writes, keep serving reads, and recover when data is removed. */
import { randomBytes, randomUUID } from 'node:crypto';
import { readdirSync, rmSync, statfsSync, statSync, writeFileSync } from 'node:fs';
import { afterEach, describe, expect, it } from 'vitest';
import type { QuorateClient } from '../../src/kv/client/index.ts';
import { fillWithData, joinNode } from '../bench/support/new-member.ts';
import { LocalCluster, until } from './support/local-cluster.ts';
import { fillDisk, MAY_MOUNT, PrivateMounts } from './support/mounts.ts';
import { outputOf } from './support/test-cluster.ts';

const disks = new PrivateMounts();
let cluster: LocalCluster | null = null;
afterEach(async () => {
  await cluster?.close();
  disks.close();
});

/** `sizeMib` applies to all nodes, unless `n3Mib` is given. */
const onSmallDisks = (sizeMib: number, n3Mib = sizeMib): Promise<LocalCluster> =>
  LocalCluster.start({
    nodes: 3,
    shards: 2,
    prepare: ({ id, dataDir }) => disks.mount(dataDir, `size=${id === 'n3' ? n3Mib : sizeMib}m`),
    launch: () => ({ prefix: disks.prefix }),
  });

const diskOf = (dataDir: string): string => disks.pathOf(dataDir);

async function send(method: string, key: string, body: Buffer | null = null): Promise<number> {
  const response = await fetch(`${cluster!.endpoints[0]}/v1/kv/${key}`, { method, body });
  await response.arrayBuffer();
  return response.status;
}

const expectCleanVerification = () => outputOf(cluster!, ['verify', '--watch', '--mib-per-s=200']);

it.skipIf(!MAY_MOUNT)('serves reads and survives restarts when all disks are full', async () => {
  cluster = await onSmallDisks(64);
  const [first] = cluster.nodes;
  const put = async (key: string, bytes: number): Promise<number> => {
    const signal = AbortSignal.timeout(8_000);
    const request = fetch(`${first!.http}/v1/kv/${key}?timeout=3s`, {
      method: 'PUT',
      body: randomBytes(bytes),
      signal,
    });
    // A write that blocks on disk space counts as rejected.
    return request.then(
      ({ status }) => status,
      (error: Error) => (error.name === 'TimeoutError' ? 503 : Promise.reject(error)),
    );
  };
  expect(await send('PUT', 'before', randomBytes(100))).toBe(201);
  for (const { dataDir } of cluster.nodes) writeFileSync(`${diskOf(dataDir)}/other`, Buffer.alloc(44 * 2 ** 20));
  await until('a rejected write', 90_000, async () => (await put(randomUUID(), 200_000)) === 503);
  const read = async (http: string): Promise<number> => (await fetch(`${http}/v1/kv/before`)).status;
  const everywhere = (): Promise<number[]> => Promise.all(cluster!.nodes.map(({ http }) => read(http)));
  expect(await everywhere()).toEqual([200, 200, 200]);
  expect(cluster.running).toHaveLength(3);
  // Restarting every node includes every shard leader.
  for (const node of cluster.nodes) {
    expect(await cluster.kill(node, 'SIGTERM')).toBe(0);
    await cluster.whenReady(node);
    expect(await everywhere()).toEqual([200, 200, 200]);
  }
});

const DISK_MIB = 256;

describe.skipIf(!MAY_MOUNT)('disks filled with large values', () => {
  const VALUE_BYTES = 256 * 1024;

  const usedMib = (): number[] =>
    cluster!.nodes.map(({ dataDir }) => {
      const { blocks, bavail, bsize } = statfsSync(diskOf(dataDir));
      return Math.round(((blocks - bavail) * bsize) / 2 ** 20);
    });

  it('accept writes again once the values are deleted, and become empty across a crash', async () => {
    cluster = await onSmallDisks(DISK_MIB);
    let count = 0;
    let status = 201;
    while (status === 201) status = await send('PUT', `k${count++}`, randomBytes(VALUE_BYTES));
    expect(status).toBe(503);
    for (let i = 0; i < count - 1; i++) expect(await send('DELETE', `k${i}`)).toBe(200);
    await until('a write', 60_000, async () => (await send('PUT', 'after', Buffer.from('x'))) === 201);
    expect(cluster.running).toHaveLength(3);
    await cluster.kill(cluster.node('n2'));
    await cluster.whenReady(cluster.node('n2'));
    await expect.poll(() => Math.max(...usedMib()), { timeout: 90_000 }).toBeLessThan(16);
  });
});

const SMALL_MIB = 64;

it.skipIf(!MAY_MOUNT)('stays up, restarts, reads and deletes while another program takes every free byte', async () => {
  cluster = await onSmallDisks(SMALL_MIB);
  const { nodes } = cluster;
  const value = randomBytes(100_000);
  const stored: string[] = [];
  const write = async (key: string): Promise<number> => {
    const status = await send('PUT', key, value);
    if (status === 201) stored.push(key);
    return status;
  };
  const expectStored = async (): Promise<void> => {
    for (const [i, key] of stored.entries()) {
      const response = await fetch(`${nodes[i % 3]!.http}/v1/kv/${key}`);
      expect([key, response.status, value.equals(Buffer.from(await response.arrayBuffer()))]).toEqual([key, 200, true]);
    }
  };
  for (let i = 0; i < 100; i++) expect(await write(`k${i}`)).toBe(201);

  const ballasts = nodes.map(({ dataDir }) => `${diskOf(dataDir)}/other`);
  const fill = (): void => ballasts.forEach(fillDisk);
  fill();
  const filling = setInterval(fill, 5);
  try {
    await until('a rejected write', 10_000, async () => (await write(randomUUID())) === 503);
    for (const key of stored.splice(0, 10)) expect(await send('DELETE', key)).toBe(200);
    await expectStored();
    expect(cluster.running).toHaveLength(3);

    await Promise.all(nodes.map((node, i) => cluster!.kill(node, i === 0 ? 'SIGTERM' : 'SIGKILL')));
    for (const node of nodes) cluster.startNode(node);
    for (const { http } of nodes)
      await until('a read', 30_000, async () => (await fetch(`${http}/v1/kv/k0`)).status === 404);
    await expectStored();
    for (const key of stored.splice(0, 10)) expect(await send('DELETE', key)).toBe(200);
    const rejected = await fetch(`${nodes[1]!.http}/v1/kv/more`, { method: 'PUT', body: 'x' });
    expect(await rejected.json()).toMatchObject({ status: 503, code: 'unavailable', reason: 'disk_full' });
  } finally {
    clearInterval(filling);
  }

  const pids = nodes.map(({ process }) => process!.pid);
  for (const ballast of ballasts) rmSync(ballast);
  await until('a write', 30_000, async () => (await write('after')) === 201);
  await cluster.whenHealthy();
  await expectStored();
  await expectCleanVerification();
  expect(nodes.map(({ process }) => process?.pid)).toEqual(pids);
  for (const { dataDir } of nodes)
    await until('the reserve', 10_000, async () => statSync(`${diskOf(dataDir)}/reserve/space`).blocks >= 8192);
});

it.skipIf(!MAY_MOUNT)(
  'gives up a replica that outgrows its disk, and gets a new one once the data is deleted',
  async () => {
    cluster = await onSmallDisks(8 * SMALL_MIB, SMALL_MIB);
    const n3 = cluster.node('n3');
    const { pid } = n3.process!;
    const keys = Array.from({ length: Math.round(SMALL_MIB * 4.7) }, (_, i) => `k${i}`);
    expect(await send('PUT', 'kept', Buffer.from('x'))).toBe(201);
    for (const key of keys) {
      // The outcome of a write is unknown if n3 led its shard when its disk filled up.
      await until('a write', 30_000, async () => (await send('PUT', key, randomBytes(256 * 1024))) < 300);
    }
    await until('a replica that is given up', 30_000, async () => {
      const { health, shards } = await cluster!.clusterView();
      return /n3 has given up its replica/.test(health) && shards.some(({ members }) => members.length === 2);
    });
    await until('n3 to report it', 10_000, async () =>
      /rebuilding: n3 ran out of disk space/.test(await (await fetch(`${n3.http}/readyz?verbose`)).text()),
    );

    for (const key of keys) expect(await send('DELETE', key)).toBe(200);
    await until('three replicas of each shard', 120_000, async () => {
      const { shards, rebuilds } = await cluster!.clusterView();
      return rebuilds.length === 0 && shards.every(({ members }) => members.length === 3);
    });
    await cluster.whenHealthy();
    await expectCleanVerification();
    expect((await fetch(`${n3.http}/v1/kv/kept`)).status).toBe(200);
    expect(n3.process?.pid).toBe(pid);
  },
);

describe.skipIf(!MAY_MOUNT)('a disk that fills while a new member receives its snapshot', () => {
  /** Adds n4 to the only shard and fills one disk. Resolves once the transfer has ended. */
  async function fillDuringTransfer(victim: 'sender' | 'receiver') {
    cluster = await LocalCluster.start({
      shards: 1,
      prepare: ({ dataDir }) => disks.mount(dataDir, 'size=512m'),
      launch: () => ({ prefix: disks.prefix }),
    });
    await fillWithData(cluster, { mib: 40, valueBytes: 128 * 1024 });
    const receiver = await joinNode(cluster, 'n4');
    const sender = await cluster.leaderOf('s1');
    // Only the controller's leader may respond: other nodes can learn of free space a heartbeat before it does.
    const { admin } = cluster.connect({ endpoints: [(await cluster.leaderOf('controller')).http], direct: false });
    const hasReceived = (file: RegExp): boolean =>
      readdirSync(`${diskOf(receiver.dataDir)}/state`, { recursive: true, encoding: 'utf8' }).some(
        (path) => path.startsWith('g1-') && file.test(path),
      );
    await admin.changeMembers('s1', { add: [receiver.id] });
    await until('the first table', 60_000, async () => hasReceived(/\.ldb$/), 2);
    // The transfer could otherwise end while the disk is being filled.
    receiver.process!.kill('SIGSTOP');
    expect(cluster.logOf(receiver)).not.toMatch(/"s1".*restored from a snapshot/);
    const ballast = `${diskOf({ sender, receiver }[victim].dataDir)}/other`;
    fillDisk(ballast);
    receiver.process!.kill('SIGCONT');
    await until('the transfer to end', 90_000, async () => /"s1".*snapshot to n4: /.test(cluster!.logOf(sender)));
    expect(await send('GET', 'data/0')).toBe(200);
    return { admin, ballast };
  }

  /** Waits until no change is in progress, and returns the reasons of all aborted ones. */
  async function abortReasons(admin: QuorateClient['admin']): Promise<string[]> {
    await until('the change to end', 120_000, async () => (await admin.members('s1')).waits_for === null);
    const logs = cluster!.nodes.map((node) => cluster!.logOf(node)).join('\n');
    return [...logs.matchAll(/"reason":"([^"]*)".*"membership change aborted"/g)].map((match) => match[1]!);
  }

  async function expectFourVoters(admin: QuorateClient['admin']): Promise<void> {
    await until('four healthy voters', 120_000, async () => {
      const { members } = (await admin.cluster()).shards[0]!;
      return members.filter(({ role, state }) => role !== 'learner' && state === 'ok').length === 4;
    });
    expect(cluster!.running).toHaveLength(4);
    await expectCleanVerification();
  }

  it("does not abort the change if it is the sender's", async () => {
    const { admin, ballast } = await fillDuringTransfer('sender');
    rmSync(ballast);
    expect(await abortReasons(admin)).toEqual([]);
    await expectFourVoters(admin);
  });

  it("aborts the change if it is the receiver's, which can be added once it has space", async () => {
    const { admin, ballast } = await fillDuringTransfer('receiver');
    expect(await abortReasons(admin)).toEqual(['n4 ran out of disk space']);
    rmSync(ballast);
    await until('the controller to see free space', 60_000, async () => {
      const { findings, nodes } = await admin.cluster();
      return nodes.every(({ problems }) => !problems) && findings!.every(({ code }) => code !== 'disk_low');
    });
    await admin.changeMembers('s1', { add: ['n4'] });
    expect(await abortReasons(admin)).toEqual(['n4 ran out of disk space']);
    await expectFourVoters(admin);
  });
});
