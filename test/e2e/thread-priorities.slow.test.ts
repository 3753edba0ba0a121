/** Which threads of a node have a lower priority. Needs /proc. */
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, utimesSync } from 'node:fs';
import { getPriority } from 'node:os';
import { Worker } from 'node:worker_threads';
import { describe, expect, it, onTestFinished } from 'vitest';
import { fill } from '../bench/support/workload.ts';
import { clusterForTest } from './support/test-cluster.ts';

/** The threads with another priority than the main thread, in the order of their creation. */
const loweredThreads = (pid: number) =>
  readdirSync(`/proc/${pid}/task`)
    .map((id) => ({ id: Number(id), path: `/proc/${pid}/task/${id}`, by: getPriority(Number(id)) - getPriority(pid) }))
    .filter(({ by }) => by !== 0)
    .sort((a, b) => a.id - b.id);

const writtenBytes = (path: string): number => Number(/wchar: (\d+)/.exec(readFileSync(`${path}/io`, 'utf8'))![1]);
const userTicks = (path: string): number => Number(readFileSync(`${path}/stat`, 'utf8').split(' ')[13]);

describe.skipIf(!existsSync('/proc/self/io') || getPriority() > 9)('background threads', () => {
  it.for(['', 'published'])('have a lower priority with QUORATE_LEVELDB=%j', async (build) => {
    const cluster = await clusterForTest({
      nodes: 2,
      shards: 1,
      launch: () => ({ environment: { QUORATE_LEVELDB: build } }),
    });
    const threads = loweredThreads(cluster.nodes[0]!.process!.pid!);
    expect(threads.map(({ by }) => by)).toEqual([5, 5]);
    // The threads have no names, so their work identifies them: one compiles code, and the other writes tables.
    await fill(cluster, 30_000, 0, 1_000);
    await expect.poll(() => userTicks(threads[0]!.path), { timeout: 60_000 }).toBeGreaterThan(5);
    await expect.poll(() => writtenBytes(threads[1]!.path), { timeout: 60_000 }).toBeGreaterThan(1_000_000);
  });

  it('are found with a temporary database, which a later start deletes if it was abandoned', async () => {
    const directories = [0, 1].map(() => mkdtempSync('/dev/shm/quorate-compaction-'));
    for (const path of directories) onTestFinished(() => rmSync(path, { recursive: true, force: true }));
    utimesSync(directories[0]!, 0, 0);
    // Stays recent, however long the start takes.
    utimesSync(directories[1]!, 0, new Date(Date.now() + 3_600_000));
    await clusterForTest({ nodes: 2, shards: 1 });
    expect(directories.map(existsSync)).toEqual([false, true]);
  });

  it('include the one that checks the tables of a snapshot', async () => {
    const before = loweredThreads(process.pid).map(({ path }) => path);
    const worker = new Worker(new URL('../../dist/kv/lib/table-check-worker.js', import.meta.url), { execArgv: [] });
    onTestFinished(async () => void (await worker.terminate()));
    const added = () => loweredThreads(process.pid).filter(({ path }) => !before.includes(path));
    await expect.poll(added, { timeout: 60_000 }).toMatchObject([{ by: 5 }]);
  });
});
