/** Scheduled verification on a simulated cluster. */
import { describe, expect, it, vi } from 'vitest';
import { kvMachineOf } from '../../../src/kv/cluster/replica/state-access.ts';
import { propose } from '../../../src/kv/cluster/rpc/waiting.ts';
import { verificationStatusOf } from '../../../src/kv/maintenance/verify/schedule.ts';
import { recordKey } from '../../../src/kv/storage/store/format/key-layout.ts';
import { encodeControllerCommand, NEWEST_LEVEL } from '../../../src/shardctrl/index.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { followerOf, keyOf, openSnapshots, populatedCluster, RECORD_TABLE, tamper, verify } from './verify-helpers.ts';

const TIMEOUT_MS = 5_000;

const admin = (cluster: SimCluster) => cluster.nodes[0]!.admin;
const schedule = async (cluster: SimCluster, every: string | null) =>
  unwrap(await cluster.settle(admin(cluster).changeSettings({ verify_every: every }, TIMEOUT_MS)));
const status = async (cluster: SimCluster, node = cluster.nodes[0]!) =>
  unwrap(await cluster.settle(node.admin.cluster({}, TIMEOUT_MS)));
const record = (cluster: SimCluster, shard = 1) =>
  cluster.leaderOf(0) === null ? undefined : cluster.controller().verification(shard);
const untilResult = (cluster: SimCluster, result: string, shard = 1, limitMs = 60_000) =>
  cluster.until(() => record(cluster, shard)?.result === result, `s${shard} to be ${result}`, limitMs);
const dropRecord = (cluster: SimCluster, node: string) =>
  tamper(cluster, node, 1, [recordKey(Buffer.from(keyOf(cluster, 1))), null]);
const members = (cluster: SimCluster, shard = 1) => cluster.nodes[0]!.maps.shard(shard)!.members;

/** Makes one replica store another value, with matching checksums, as after a memory error. */
async function diverge(cluster: SimCluster, node: string): Promise<void> {
  const machine = kvMachineOf(cluster.replica(node, 1));
  const apply = machine.apply.bind(machine);
  vi.spyOn(machine, 'apply').mockImplementation((entry) =>
    apply({
      ...entry,
      data: Buffer.from(Buffer.from(entry.data).toString('latin1').replace('right', 'wrong'), 'latin1'),
    }),
  );
  await cluster.put('n1', keyOf(cluster, 1), 'right');
}

async function restartAll(cluster: SimCluster): Promise<void> {
  for (const id of cluster.machines.keys()) cluster.kill(id, 'power-cut');
  for (const id of cluster.machines.keys()) await cluster.start(id);
  await cluster.untilHealthy();
}

/** Returns a cluster in a scheduled scan that goes on until it is cancelled. Later scans are quick. */
async function scanningCluster(): Promise<SimCluster> {
  const cluster = await populatedCluster({ shards: 1 });
  for (const id of cluster.machines.keys()) {
    const { engine } = cluster.replica(id, 1);
    engine.checkFiles = async (afterRead) => {
      delete engine.checkFiles;
      while (await afterRead({ rows: 0, bytes: 10_000_000 }));
    };
  }
  await schedule(cluster, '10s');
  await cluster.until(
    () => cluster.nodes.every(({ throttle }) => throttle.stats.verify.bytes > 100_000_000),
    'the scan',
  );
  expect(openSnapshots(cluster)).toBe(3);
  return cluster;
}

async function expectRebuild(cluster: SimCluster, victim: string): Promise<void> {
  const before = members(cluster);
  await schedule(cluster, '10s');
  await untilResult(cluster, 'differences');
  expect((await status(cluster)).health).toContain(`in s1 (corrupt data on ${victim}, rebuilding ${victim})`);
  await untilResult(cluster, 'clean');
  const added = members(cluster).filter(({ replica }) => !before.some((member) => member.replica === replica));
  expect(added).toMatchObject([{ node: victim }]);
  for (const node of cluster.nodes)
    expect((await status(cluster, node)).verification).toMatchObject({
      result: 'clean',
      last_rebuild: { shard: 's1', node: victim },
    });
}

it('rebuilds a replica that has lost a record', async () => {
  const cluster = await populatedCluster();
  expect((await status(cluster)).verification).toMatchObject({
    every: '24h',
    result: 'pending',
    ended: null,
    overdue: false,
  });
  const victim = followerOf(cluster, 1);
  await dropRecord(cluster, victim);
  await expectRebuild(cluster, victim);
});

describe('findings', { tags: 'slow' }, () => {
  it.each(['flipBit', 'corruptBlock'] as const)('rebuilds a leader after %s', async (fault) => {
    const cluster = await populatedCluster();
    const victim = cluster.leaderOf(1)!;
    await cluster.settle(cluster.replica(victim, 1).settled());
    const { engines } = cluster.machine(victim);
    engines[fault](
      engines.names().find((name) => name.startsWith('g1-'))!,
      cluster.random,
      (key) => key[0] === RECORD_TABLE,
    );
    await expectRebuild(cluster, victim);
  });

  it('keeps a replica that only differs, and reports it until all replicas are equal', async () => {
    const cluster = await populatedCluster();
    const before = members(cluster);
    await diverge(cluster, 'n3');
    await schedule(cluster, '10s');
    await cluster.scheduler.runFor(45_000);
    expect(cluster.errors).toEqual([expect.stringContaining('different data on n3, files kept')]);
    await restartAll(cluster);
    cluster.kill('n3');
    await cluster.scheduler.runFor(40_000);
    expect((await status(cluster)).verification!.shards).toMatchObject({ differences: 1, incomplete: 1 });
    await schedule(cluster, null);
    await cluster.start('n3');
    await cluster.untilHealthy();
    expect((await status(cluster)).health).toMatch(/^verification found differences in s1/);
    expect(members(cluster)).toEqual(expect.arrayContaining([...before]));
    await cluster.put('n1', keyOf(cluster, 1), 'equal');
    await verify(cluster, 'n2');
    expect((await status(cluster)).verification).toMatchObject({ every: null, result: 'clean', problems: [] });
  });

  it.each([
    { nodes: 2, corrupt: ['n2'] },
    { nodes: 3, corrupt: ['n1', 'n2'] },
  ])('rebuilds nothing if $corrupt of $nodes replicas are corrupt', async ({ nodes, corrupt }) => {
    const cluster = await populatedCluster({ nodes });
    for (const node of corrupt) await dropRecord(cluster, node);
    await schedule(cluster, '10s');
    await untilResult(cluster, 'differences');
    expect(record(cluster)).toMatchObject({
      rebuild: null,
      detail: expect.stringContaining('files kept: no majority'),
    });
  });

  it('passes a difference on to a shard that is split off', async () => {
    const cluster = await populatedCluster({ shards: 1 });
    await diverge(cluster, followerOf(cluster, 1));
    await verify(cluster);
    unwrap(await cluster.settle(admin(cluster).reshard({ shards: 2, dry_run: false }, TIMEOUT_MS)));
    await untilResult(cluster, 'differences', 2);
  });

  it('ignores a late result', async () => {
    const cluster = await populatedCluster();
    await verify(cluster);
    const { index, seen } = record(cluster)!.attempt!;
    await diverge(cluster, 'n3');
    await verify(cluster);
    for (const late of [
      { index, seen },
      { index: index + 100, seen: seen.slice(1) },
    ]) {
      const command = {
        kind: 'record_verification',
        shard: 1,
        difference: null,
        unread: null,
        rebuilding: null,
        ...late,
      } as const;
      const outcome = await cluster.settle(
        propose(cluster.replica(cluster.leaderOf(0)!, 0), encodeControllerCommand(command, 0)),
      );
      expect(outcome).toMatchObject({ result: { kind: 'nothing' } });
    }
    expect(record(cluster)!.result).toBe('differences');
  });
});

describe('the schedule', { tags: 'slow' }, () => {
  it('continues across restarts, without map changes', async () => {
    const cluster = await populatedCluster();
    await schedule(cluster, '1m');
    await cluster.scheduler.runFor(40_000);
    await restartAll(cluster);
    expect(record(cluster)!.result).toBe('pending');
    await untilResult(cluster, 'clean', 2, 25_000);
    const before = record(cluster);
    await restartAll(cluster);
    await cluster.scheduler.runFor(30_000);
    expect([record(cluster), cluster.node('n1').maps.epoch]).toEqual([before, 1]);
  });

  it('goes on without unavailable shards, which become overdue', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 3, replicas: 2 });
    const { sinceMs } = record(cluster)!;
    cluster.kill(members(cluster)[0]!.node);
    await schedule(cluster, '10s');
    await cluster.until(() => record(cluster, 3)!.result !== 'pending', 'the last shard');
    expect(record(cluster)).toMatchObject({ result: 'incomplete', sinceMs });
    expect((await status(cluster)).verification).toMatchObject({ overdue: false, shards: { clean: 1, incomplete: 2 } });
    const later = { nowMs: () => sinceMs + 3_611_000, dateOf: String };
    expect(verificationStatusOf(cluster.nodes[0]!.host, later)!.overdue).toBe(true);
  });

  it('reports a shard as incomplete until its stopped replica has been compared', async () => {
    const cluster = await populatedCluster({ shards: 1 });
    await schedule(cluster, '10s');
    const stopped = followerOf(cluster, 1);
    cluster.kill(stopped);
    await cluster.until(() => (record(cluster)?.result ?? 'pending') !== 'pending', 'a result');
    expect(record(cluster)).toMatchObject({ result: 'incomplete', detail: `${stopped} could not be scanned` });
    await cluster.start(stopped);
    await untilResult(cluster, 'clean');
  });

  it('follows splits and retirements', async () => {
    const cluster = await populatedCluster({ shards: 1 });
    const reshard = async (shards: number) => {
      unwrap(await cluster.settle(admin(cluster).reshard({ shards, dry_run: false }, TIMEOUT_MS)));
      await cluster.untilPlanEnds();
    };
    await reshard(2);
    expect(record(cluster, 2)).toEqual({ ...record(cluster, 1), shard: 2 });
    await schedule(cluster, '10s');
    await untilResult(cluster, 'clean', 2);
    await reshard(1);
    expect([1, 2].filter((shard) => record(cluster, shard))).toHaveLength(1);
  });

  it('starts in a cluster from the first feature level', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, level: 1 });
    for (const machine of cluster.machines.values()) machine.supportedLevel = NEWEST_LEVEL;
    await restartAll(cluster);
    await cluster.untilHealthy();
    expect((await status(cluster)).verification).toMatchObject({ result: 'pending', overdue: false });
    await schedule(cluster, '10s');
    await untilResult(cluster, 'clean');
  });
});

describe('a running scan', { tags: 'slow' }, () => {
  it('stops when the schedule is switched off', async () => {
    const cluster = await scanningCluster();
    await schedule(cluster, null);
    await cluster.until(() => openSnapshots(cluster) === 0, 'the end of the scan', 1_500);
    await cluster.scheduler.runFor(20_000);
    expect(record(cluster)!.result).toBe('pending');
  });

  it('yields to a requested verification', async () => {
    const cluster = await scanningCluster();
    const startMs = cluster.scheduler.nowMs;
    expect((await verify(cluster, cluster.leaderOf(0)!)).result).toBe('clean');
    expect(cluster.scheduler.nowMs - startMs).toBeLessThan(1_000);
    await cluster.scheduler.runFor(5_000);
    expect(record(cluster)!.result).toBe('clean');
  });

  it('yields to a compaction, and is repeated', async () => {
    const cluster = await scanningCluster();
    unwrap(await cluster.settle(admin(cluster).compact({}, TIMEOUT_MS)));
    expect(openSnapshots(cluster)).toBe(0);
    await cluster.until(() => record(cluster)!.result !== 'pending', 'a result');
    expect(record(cluster)!.result).toBe('clean');
  });

  it('is repeated by the next controller leader', async () => {
    const cluster = await scanningCluster();
    const leader = cluster.leaderOf(0)!;
    cluster.kill(leader);
    await cluster.start(leader);
    await untilResult(cluster, 'clean', 1, 15_000);
  });
});
