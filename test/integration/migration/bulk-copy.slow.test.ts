/** Copies that take many calls, or that compete with fast writers, all with default settings. */
import { describe, expect, it, vi } from 'vitest';
import { HeldWrites } from '../../../src/kv/cluster/executor/held-writes.ts';
import { CONTROLLER_GROUP, slotOfKey } from '../../../src/shardctrl/index.ts';
import { put, SimCluster, unwrap } from '../../support/sim-cluster.ts';

const VALUE = 'v'.repeat(32 * 1024);
const SLOT = slotOfKey(Buffer.from('{b}'));
const MOVE = { slots: `${SLOT}`, to: 's2', dry_run: false };
const LIMITED = { ...MOVE, max_rate_bytes: 512 * 1024 };

const keysWith = (prefix: string, length: number): string[] => Array.from({ length }, (_, i) => `${prefix}${i}`);

async function clusterWith(keys: readonly string[]): Promise<SimCluster> {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  for (const key of keys) expect(await cluster.put('n1', key, VALUE)).toMatchObject({ kind: 'stored' });
  return cluster;
}

const statusOf = async (cluster: SimCluster) =>
  unwrap(await cluster.settle(cluster.nodes[0]!.admin.plan({ id: 'p1' }, 5_000)));

describe('18 MiB under one hash tag at 512 KiB/s', () => {
  const KEYS = keysWith('{b}', 576);

  it('takes the predicted time and reports its progress', async () => {
    const cluster = await clusterWith(KEYS);
    const { admin } = cluster.node('n1');
    const { predicted } = unwrap(await cluster.settle(admin.move({ ...LIMITED, dry_run: true }, 5_000)));
    unwrap(await cluster.settle(admin.move(LIMITED, 5_000)));
    await cluster.scheduler.runFor(18_000);
    const halfway = (await statusOf(cluster)).moves[0]!;
    const remainingMs = await cluster.untilPlanEnds();
    expect(18_000 + remainingMs).toBeGreaterThan(36_000);
    expect(Math.abs((18_000 + remainingMs) / predicted!.time_ms! - 1)).toBeLessThan(0.1);
    expect(halfway.keys! / KEYS.length).toBeCloseTo(0.5, 1);
    expect(Math.abs(halfway.eta_ms! - remainingMs)).toBeLessThan(3_000);
    expect(await statusOf(cluster)).toMatchObject({ state: 'done', moves: [{ keys: KEYS.length }] });
  });
});

describe('a copy that has run for 30 of its 36 s', () => {
  const KEYS = keysWith('{b}', 36);

  it.each([
    ["the source's leader", [1]],
    ["the destination's leader", [2]],
    ["the controller's leader", [CONTROLLER_GROUP]],
    ['all nodes', null],
  ])('resumes after a power cut on %s', async (_, groups) => {
    const cluster = await clusterWith(KEYS);
    unwrap(await cluster.settle(cluster.node('n1').admin.move({ ...MOVE, max_rate_bytes: VALUE.length }, 5_000)));
    await cluster.scheduler.runFor(30_000);
    const { move } = cluster.controller().batches()[0]!;
    const nodes = groups?.map((group) => cluster.leaderOf(group)!) ?? [...cluster.machines.keys()];
    for (const node of nodes) cluster.kill(node, 'power-cut');
    for (const node of nodes) await cluster.start(node);
    expect(await cluster.untilPlanEnds()).toBeLessThan(15_000);
    expect(cluster.controller().receipts('p1')).toMatchObject([{ move, keys: KEYS.length }]);
    expect(cluster.errors).toEqual([]);
  });
});

describe('writers of 32 KiB values with a round trip of 20 ms', () => {
  /** Runs the plan that `start` submits, and checks that it succeeds in time without failing a write. */
  async function underWriters(
    keys: readonly string[],
    writers: number,
    start: (cluster: SimCluster) => Promise<unknown>,
  ) {
    const cluster = await clusterWith(keys);
    cluster.network.setFaults({ delayMinMs: 10, delayMaxMs: 10 });
    const outcomes = new Set<string>();
    let isRunning = true;
    const writing = Array.from({ length: writers }, async (_, i) => {
      while (isRunning)
        outcomes.add((await cluster.send(`n${1 + (i % 3)}`, put(cluster.random.pick(keys), VALUE))).kind);
    });
    await cluster.settle(start(cluster));
    await cluster.until(() => cluster.controller().latestPlan()?.status === 'done', 'the plan to succeed', 20_000);
    isRunning = false;
    await cluster.settle(Promise.all(writing));
    expect([...outcomes, ...cluster.errors, ...cluster.warnings]).toEqual(['stored']);
    return cluster;
  }

  it('do not hold up a reshard from 2 to 3 shards', async () => {
    const request = { shards: 3, method: 'copy', dry_run: false } as const;
    const cluster = await underWriters(keysWith('key-', 200), 16, ({ nodes }) =>
      nodes[0]!.admin.reshard(request, 5_000),
    );
    expect(await statusOf(cluster)).toMatchObject({ max_pause_ms: 50, adaptive_pause: true });
  });

  it('are slowed if they outrun the copy', async () => {
    const request = { ...MOVE, max_pause_ms: 80 };
    const { pass } = HeldWrites.prototype;
    const held = vi.fn();
    vi.spyOn(HeldWrites.prototype, 'pass').mockImplementation(function (this: HeldWrites, write, resume) {
      const resumed = vi.fn(resume);
      pass.call(this, write, resumed);
      if (resumed.mock.calls.length === 0) held();
    });
    const cluster = await underWriters(keysWith('{b}', 60), 40, ({ nodes }) => nodes[0]!.admin.move(request, 5_000));
    expect(held).toHaveBeenCalled();
    expect((await statusOf(cluster)).moves[0]!.pause_ms).toBeLessThan(160);
  });
});
