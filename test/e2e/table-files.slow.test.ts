/** Snapshots that travel as table files, and restarts that do not read them, on real processes. Needs /proc. */
import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import type { QuorateClient } from '../../src/kv/client/index.ts';
import { isFullyReplicated } from '../bench/support/cluster.ts';
import { fillWithData } from '../bench/support/new-member.ts';
import { fill } from '../bench/support/workload.ts';
import { needsPatchedLevelDb, overwrite } from '../support/table-damage.ts';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.ts';
import { outputOf, runOn } from './support/test-cluster.ts';

const WAIT_MS = 120_000;
let cluster: LocalCluster;
let client: QuorateClient;
let environment: Record<string, string> = {};

/** The paths below the node's state directory that match. Throws if a directory is deleted meanwhile. */
function filesOf({ dataDir }: LocalNode, pattern: RegExp): string[] {
  const names = readdirSync(join(dataDir, 'state'), { recursive: true, encoding: 'utf8' });
  return names.filter((name) => pattern.test(name)).map((name) => join(dataDir, 'state', name));
}

const sizeOf = (path: string): number => statSync(path).size;
/** The shard's tables, largest first. */
const tablesOf = (node: LocalNode): string[] => filesOf(node, /^g1-.*\.ldb$/).sort((a, b) => sizeOf(b) - sizeOf(a));
const tableBytes = (node: LocalNode): number => tablesOf(node).reduce((sum, path) => sum + sizeOf(path), 0);

/** The bytes that the process has read or written with system calls, including its own code and its sockets. */
const ioOf = (node: LocalNode, counter: 'rchar' | 'wchar'): number =>
  Number(new RegExp(`${counter}: (\\d+)`).exec(readFileSync(`/proc/${node.process!.pid}/io`, 'utf8'))![1]);

async function aFollower(): Promise<LocalNode> {
  const leader = await cluster.leaderOf('s1');
  return cluster.nodes.findLast((node) => node !== leader)!;
}

/** Waits for three healthy replicas, and until no node has a checkpoint or a partial snapshot. */
async function whenReplicated(): Promise<void> {
  await until('three replicas', WAIT_MS, async () => isFullyReplicated(await cluster.whenHealthy(WAIT_MS)));
  const isClean = (node: LocalNode): boolean => filesOf(node, /^(g1-\d+$|\.trash\/)/).length === 1;
  await until('leftovers to be deleted', WAIT_MS, async () => cluster.nodes.every(isClean));
}

async function expectClean(): Promise<void> {
  const { id } = await client.admin.verify({ mibPerS: 1_024 });
  const result = async () => (await client.admin.request('GET /v1/admin/verify/{id}', { id })).result;
  expect(await until('the verification', WAIT_MS, result)).toBe('clean');
}

/** Restarts the node without its replica's state, so that the cluster rebuilds the replica. */
async function loseReplica(node: LocalNode): Promise<void> {
  await cluster.kill(node);
  for (const table of tablesOf(node)) rmSync(table);
  // A node on a new disk has to write its reserve too.
  rmSync(join(node.dataDir, 'reserve'), { recursive: true, force: true });
  cluster.startNode(node);
}

describe.skipIf(!existsSync('/proc/self/io'))('a shard of 100 MiB', () => {
  /** What a node without data reads at startup, which is mostly its code. */
  let emptyStartBytes: number;

  beforeAll(async () => {
    cluster = await LocalCluster.start({ shards: 1, launch: () => ({ environment }) });
    emptyStartBytes = ioOf(cluster.node('n1'), 'rchar');
    client = cluster.connect({ timeoutMs: 60_000 });
    await fill(cluster, 10_000);
    await fillWithData(cluster, { mib: 100, valueBytes: 128 * 1024 });
    await outputOf(cluster, ['compact']);
  });
  afterAll(() => cluster?.close());
  afterEach(whenReplicated);

  it('restarts right after writes by reading under a tenth of its tables', async (context) => {
    needsPatchedLevelDb(context);
    // These stay in the logs, and flushing them makes a compaction due.
    await fillWithData(cluster, { mib: 16, valueBytes: 128 * 1024 });
    const node = await aFollower();
    expect(await cluster.kill(node, 'SIGTERM')).toBe(0);
    const bytes = tableBytes(node);
    await cluster.whenReady(node);
    expect((ioOf(node, 'rchar') - emptyStartBytes) / bytes).toBeLessThan(0.1);
  });

  it('is rebuilt by writing at most 1.3 times its files', async () => {
    // A compaction that is due in the sender's files would also run on the receiver.
    await outputOf(cluster, ['compact']);
    const node = await aFollower();
    await loseReplica(node);
    await whenReplicated();
    expect(cluster.nodes.map((each) => cluster.logOf(each)).join()).toContain('"encoding":"files"');
    expect(ioOf(node, 'wchar') / tableBytes(node)).toSatisfy((ratio) => ratio >= 1 && ratio <= 1.3);
  });

  // file-snapshots.slow.test.ts crashes simulated nodes after every single event.
  describe.each(['sender', 'receiver'])('is rebuilt although the %s is killed', (victim) => {
    afterAll(expectClean);

    it.each([
      ['when the first table arrives', null],
      ['when the last file arrives', 'CURRENT'],
      ['when the files are opened', 'LOCK'],
    ])('%s', async (_, file) => {
      const node = await aFollower();
      await loseReplica(node);
      const table = await until('a table', WAIT_MS, async () => filesOf(node, /^g1-.*\.ldb$/)[0], 2);
      const sender = await cluster.leaderOf('s1');
      if (file !== null) await until(file, WAIT_MS, async () => existsSync(join(table, '..', file)), 1);
      const killed = victim === 'sender' ? sender : node;
      await cluster.kill(killed);
      await cluster.whenReady(killed, WAIT_MS);
    });
  });

  it('rebuilds a replica with an unreadable table, without a loop of crashes', async (context) => {
    needsPatchedLevelDb(context);
    context.skip(spawnSync('gcc', ['--version']).status !== 0, 'needs gcc');
    const library = join(cluster.dir, 'unreadable.so');
    execFileSync('gcc', ['-shared', '-fPIC', '-o', library, join(import.meta.dirname, 'support/unreadable-file.c')]);
    const node = await aFollower();
    await cluster.kill(node, 'SIGTERM');
    const table = tablesOf(node)[0]!;
    environment = { LD_PRELOAD: library, UNREADABLE_FILE: table };
    let starts = 0;
    await until('the table to be deleted', WAIT_MS, async () => {
      if (node.process === null) {
        starts++;
        cluster.startNode(node);
      }
      await runOn(cluster, ['compact']);
      return !existsSync(table);
    });
    environment = {};
    expect(starts).toBeLessThanOrEqual(2);
    expect(cluster.logOf(node)).toMatch(/is damaged.*EIO/);
  });

  it('keeps a damaged table from a new member, and rebuilds its sender', async () => {
    const added = await cluster.join('n4');
    await cluster.whenReady(added);
    const sender = await cluster.leaderOf('s1');
    const table = tablesOf(sender)[0]!;
    overwrite(table, sizeOf(table) >> 1, Buffer.from('damage'));
    await client.admin.changeMembers('s1', { add: [added.id] });
    await until('the damaged table to be deleted', WAIT_MS, async () => !existsSync(table));
    expect(cluster.logOf(sender)).toMatch(/is damaged and has stopped.*fails its CRC/);
    await until('four members', WAIT_MS, async () => (await client.admin.members('s1')).members.length === 4);
    await expectClean();
    expect(cluster.logOf(added)).not.toContain('is damaged');
    await outputOf(cluster, ['shards', 'members', 's1', '--remove', added.id]);
    await outputOf(cluster, ['nodes', 'drain', added.id]);
    await cluster.kill(added);
    cluster.forget(added);
  });
});
