/** A failing shard or disk must not affect the rest of the cluster. */
import { describe, expect, it } from 'vitest';
import type { KvOutcome } from '../../../src/kv/node/index.ts';
import { errorOf, get, put, SimCluster } from '../../support/sim-cluster.ts';
import { keysOfShard } from '../scenarios/helpers.ts';

/** Writes and reads each key in turn and returns the highest latency in ms. */
async function maxLatencyMs(cluster: SimCluster, id: string, keys: readonly string[]): Promise<number> {
  let slowestMs = 0;
  for (const key of keys) {
    for (const request of [put(key, 'v'), get(key)]) {
      const fromMs = cluster.scheduler.nowMs;
      const outcome = await cluster.execute(id, request);
      expect(outcome.kind).toBe(request.kind === 'put' ? 'stored' : 'found');
      slowestMs = Math.max(slowestMs, cluster.scheduler.nowMs - fromMs);
    }
  }
  return slowestMs;
}

/** The limit on requests in flight in the simulated cluster. */
const FLOOD = 10_000;

describe('a failing shard', () => {
  it('does not starve other shards when flooded without a quorum', async () => {
    const cluster = await SimCluster.healthy({ nodes: 6, shards: 2, seed: 44 });
    const [dead] = keysOfShard(cluster, 2, 'key-', 1);
    const keys = keysOfShard(cluster, 1, 'key-', 40);
    const baselineMs = await maxLatencyMs(cluster, 'n1', keys);
    for (const { node } of cluster.node('n1').maps.map!.shards[1]!.members) cluster.kill(node);
    await cluster.until(() => cluster.leaderOf(0) !== null && cluster.leaderOf(1) !== null, 'leaders of the others');
    const refused: KvOutcome[] = [];
    for (let i = 0; i < FLOOD; i++) {
      void cluster.send('n1', get(dead!)).then((outcome) => refused.push(outcome));
    }
    expect(await maxLatencyMs(cluster, 'n1', keys)).toBeLessThan(baselineMs + 5);
    await cluster.until(() => refused.length === FLOOD, 'all responses');
    const codes = new Set(refused.map((outcome) => (outcome.kind === 'failed' ? outcome.error.code : outcome.kind)));
    expect([...codes].sort()).toEqual(['no_leader', 'overloaded']);
  });

  it('sheds load on a hot key without slowing other shards', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, seed: 45, raft: { maxUncommittedBytes: 20_000 } });
    const [hot] = keysOfShard(cluster, 1, 'key-', 1);
    const keys = keysOfShard(cluster, 2, 'key-', 40);
    const baselineMs = await maxLatencyMs(cluster, 'n2', keys);
    const kinds = new Map<string, number>();
    let sent = 0;
    let flooding = true;
    const flood = (): void => {
      for (let i = 0; i < 5; i++) {
        sent++;
        void cluster.send('n2', put(hot!, 'x'.repeat(2_000)), { timeoutMs: 500 }).then((outcome) => {
          const kind = outcome.kind === 'failed' ? outcome.error.code : outcome.kind;
          kinds.set(kind, (kinds.get(kind) ?? 0) + 1);
        });
      }
      if (flooding) cluster.scheduler.after(1, flood);
    };
    flood();
    await cluster.until(() => (kinds.get('overloaded') ?? 0) > 100, 'the hot shard to be overloaded');
    expect(await maxLatencyMs(cluster, 'n2', keys)).toBeLessThan(baselineMs + 5);
    flooding = false;
    await cluster.until(() => [...kinds.values()].reduce((sum, n) => sum + n, 0) === sent, 'all responses');
    expect(await maxLatencyMs(cluster, 'n2', [hot!])).toBeLessThan(baselineMs + 5);
  });

  it('names its unreachable nodes in errors', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    await cluster.scheduler.runFor(15_000);
    cluster.kill('n2');
    cluster.kill('n3');
    await cluster.scheduler.runFor(15_000);
    const { detail } = errorOf(await cluster.execute('n1', put('k', 'v')));
    expect(detail).toContain('n2 is down, n3 is down');
    expect(detail).not.toContain('n1 is');
  });
});

describe('a node with a slow disk', () => {
  it('transfers its leaderships, which restores write latency', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, seed: 37 });
    const keys = keysOfShard(cluster, 1, 'key-', 20);
    const baselineMs = await maxLatencyMs(cluster, 'n1', keys);
    const slow = cluster.leaderOf(1)!;
    const fast = ['n1', 'n2', 'n3'].find((id) => id !== slow)!;
    cluster.machine(slow).log!.setSyncLatency(20_000, 20_000);
    const waiting = cluster.send(fast, put(keys[0]!, 'w', { idempotencyKey: 'once' }), { timeoutMs: 30_000 });
    const tookMs = await cluster.until(() => ![null, slow].includes(cluster.leaderOf(1)), 'another leader of s1');
    // One election timeout to detect it, then a transfer instead of an election.
    expect(tookMs).toBeLessThan(1.5 * cluster.raft.electionTimeoutMs);
    expect((await cluster.settle(waiting, 5_000)).kind).toBe('stored');
    expect(await maxLatencyMs(cluster, fast, keys)).toBeLessThan(baselineMs + 5);
  });
});

describe('full disks', () => {
  const fill = (cluster: SimCluster, id: string): void => {
    const { disk } = cluster.machine(id);
    disk.limitTo(disk.usedBytes());
  };

  it('on all nodes reject writes but allow reads until space is freed', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, seed: 36 });
    const keys = keysOfShard(cluster, 1, 'key-', 20);
    await maxLatencyMs(cluster, 'n1', keys);
    for (const id of ['n1', 'n2', 'n3']) fill(cluster, id);
    const leader = cluster.leaderOf(1)!;
    // These writes are already proposed when the disk fills, so their outcome is unknown.
    while (!cluster.machine(leader).log!.full) {
      void cluster.send(leader, put(keys[0]!, 'x'.repeat(10_000)), { timeoutMs: 100 });
      await cluster.scheduler.runFor(50);
    }
    for (const id of ['n1', 'n2', 'n3']) {
      const refused = await cluster.execute(id, put(keys[1]!, 'w'), { timeoutMs: 500 });
      const detail = expect.stringContaining('shard s1 is out of disk space');
      expect(refused).toMatchObject({ kind: 'failed', error: { code: 'unavailable', shard: 's1', detail } });
      for (const key of keys.slice(1)) expect(await cluster.value(id, key)).toBe('v');
    }
    await cluster.scheduler.runFor(10_000);
    expect(await cluster.value('n2', keys[1]!)).toBe('v');
    for (const { disk } of cluster.machines.values()) disk.limitTo(Number.POSITIVE_INFINITY);
    await cluster.until(() => !cluster.machine(leader).log!.full, 'the log to recover');
    await maxLatencyMs(cluster, 'n3', keys);
    expect(cluster.errors).toEqual([]);
  });

  it('on the leader only cause a leader change', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, seed: 361 });
    const keys = keysOfShard(cluster, 1, 'key-', 20);
    const baselineMs = await maxLatencyMs(cluster, 'n1', keys);
    const leader = cluster.leaderOf(1)!;
    fill(cluster, leader);
    while (!cluster.machine(leader).log!.full) {
      void cluster.send(leader, put(keys[0]!, 'x'.repeat(10_000)));
      await cluster.scheduler.runFor(50);
    }
    const other = ['n1', 'n2', 'n3'].find((id) => id !== leader)!;
    expect((await cluster.put(other, keys[1]!, 'w')).kind).toBe('stored');
    expect(cluster.leaderOf(1)).not.toBe(leader);
    expect(await maxLatencyMs(cluster, other, keys)).toBeLessThan(baselineMs + 5);
  });
});
