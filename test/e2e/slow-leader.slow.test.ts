/** A leader with slow syncs or a throttled CPU gives way, on real processes and with clients that do not retry. */
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.ts';

const HAS_GCC = spawnSync('gcc', ['--version']).status === 0;

describe.skipIf(!HAS_GCC)('a slow leader (needs gcc)', () => {
  let dir: string;

  beforeAll(() => {
    dir = mkdtempSync(join(tmpdir(), 'quorate-slow-'));
    const source = join(import.meta.dirname, 'support/stall-disk.c');
    execFileSync('gcc', ['-shared', '-fPIC', '-o', join(dir, 'stall.so'), source, '-ldl']);
  });
  afterAll(() => rmSync(dir, { recursive: true }));

  function delaySyncs({ id }: LocalNode): () => void {
    writeFileSync(join(dir, id), '.wal');
    return () => rmSync(join(dir, id), { force: true });
  }

  function throttle({ process: child }: LocalNode): () => void {
    let timer: NodeJS.Timeout;
    const set = (runs: boolean): void => {
      child!.kill(runs ? 'SIGCONT' : 'SIGSTOP');
      timer = setTimeout(set, runs ? 30 : 270, !runs);
    };
    set(false);
    return () => {
      clearTimeout(timer);
      child!.kill('SIGCONT');
    };
  }

  it.each([
    ['400 ms are added to its syncs', delaySyncs, 'a disk sync'],
    ['it runs for 30 ms in every 300', throttle, 'waiting for the CPU'],
  ])('gives way while %s', async (_, slowDown, text) => {
    const common = { LD_PRELOAD: join(dir, 'stall.so'), STALL_MS: '400' };
    const cluster = await LocalCluster.start({
      shards: 1,
      launch: (id) => ({ environment: { ...common, STALL_FILE: join(dir, id) } }),
    });
    onTestFinished(() => cluster.close());
    const node = await cluster.leaderOf('s1');
    const other = cluster.nodes.find((each) => each !== node)!;
    const statuses = new Set<number>();
    const writeAndLook = async () => {
      const response = await fetch(`${other.http}/v1/kv/a`, { method: 'PUT', body: 'v' });
      await response.arrayBuffer();
      statuses.add(response.status);
      return cluster.clusterView();
    };
    const recover = slowDown(node);
    onTestFinished(recover);

    await until('the slow node to be reported and replaced as leader', 30_000, async () => {
      const { shards, controller, health } = await writeAndLook();
      const hasMoved = [shards[0]!, controller].every(({ leader }) => leader !== null && leader !== node.id);
      return hasMoved && health.includes(`slower than its peers (${text}`);
    });
    expect(await (await fetch(`${node.http}/metrics`)).text()).toMatch(/^quorate_degraded\{.*cause="slow".*\} 1$/m);
    expect(cluster.logOf(node)).toContain(`slower than its peers (${text}`);

    recover();
    await until('the node to recover', 60_000, async () => (await writeAndLook()).health.includes('3 healthy nodes'));
    expect([...statuses].filter((status) => status >= 300)).toEqual([]);
  });
});
