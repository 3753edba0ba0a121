/** Upgrades a cluster of an earlier release to this build under load, as docs/operators/upgrading.md describes. */
import { expect, type TestContext } from 'vitest';
import { NEWEST_LEVEL } from '../../../src/shardctrl/index.ts';
import { hasValkey, NEEDS_VALKEY } from '../../support/valkey.ts';
import { balancerForTest } from '../support/balancer.ts';
import { keysNamed } from '../support/keys.ts';
import { type LocalCluster, type LocalNode, until } from '../support/local-cluster.ts';
import { countShared } from '../support/shared-commits.ts';
import { clusterForTest, failure, outputOf, runOn } from '../support/test-cluster.ts';
import { endHeldLeases, expectLeasesHeld, holdLeases } from './held-leases.ts';
import {
  SETTINGS,
  useDrains,
  useRedisFeatures,
  useRestorePoints,
  useSetsAndLocks,
  useSettings,
} from './level-2-features.ts';
import { cancelDrainOfNewNode, prepareLevel4, useLevel4Features } from './level-4-features.ts';
import { prepareLevel5, useLevel5Features } from './level-5-features.ts';
import { expectLevel6Off, useLevel6Features } from './level-6-features.ts';
import { buildRelease, hasHistory, NEEDS_HISTORY, type Release } from './previous-release.ts';
import { http, Traffic, WAIT_MS } from './traffic.ts';

/** Only ends a run that hangs. The first run also installs and builds the previous release. */
export const TIMEOUT_MS = 900_000;
/** Enough bytes for a shard to move as files. */
const STORED = new Map(keysNamed('stored/', 10_500).map((key) => [key, key.padEnd(400, key)]));

type Version = 'old' | 'new';

/** Starts the release with data and traffic, and returns the operator's steps. */
async function startRelease(release: Release) {
  const old = await buildRelease(release);
  const builds = {
    old: { ...old, environment: { ...old.environment, ...SETTINGS } },
    new: { environment: SETTINGS },
  };
  const versions: Record<string, Version> = { n1: 'old', n2: 'old', n3: 'old', n4: 'new', n5: 'new' };
  const cluster = await clusterForTest({ shards: 3, secure: true, redis: true, launch: (id) => builds[versions[id]!] });
  const client = cluster.connect({ timeoutMs: WAIT_MS });
  const results = await client.batch([...STORED].map(([key, value]) => ({ op: 'put', key, value })));
  expect(results.filter(({ status }) => status !== 'fulfilled')).toEqual([]);
  // The copy keeps out the node that joins later, which has no Redis listener.
  const balancer = await balancerForTest({ nodes: [...cluster.nodes] }, 0);
  const traffic = new Traffic(cluster, balancer);
  await traffic.start();
  await traffic.progress();

  const whenHealthy = () => until('a healthy status', WAIT_MS, () => outputOf(cluster, ['status', '--strict']));

  async function stop(node: LocalNode): Promise<void> {
    await whenHealthy();
    const upgraded = cluster.nodes.find(({ id }) => versions[id] === 'new');
    if (upgraded) await outputOf(cluster, ['nodes', 'ok-to-stop', node.id], { QUORATE_ENDPOINTS: upgraded.http });
    await traffic.detach(node);
    expect(await cluster.kill(node, 'SIGTERM')).toBe(0);
    await traffic.progress();
  }

  async function start(node: LocalNode, version: Version): Promise<void> {
    versions[node.id] = version;
    await cluster.whenReady(node);
    const level = version === 'old' ? release.level : NEWEST_LEVEL;
    const { nodes } = await http(node.http, 'GET /v1/admin/upgrade');
    expect(nodes).toContainEqual(expect.objectContaining({ id: node.id, supported_level: level }));
    await traffic.attach(node);
  }

  /** Lets every node lead a shard while all of them serve requests. Returns the version of the controller's leader. */
  async function observeMixed(): Promise<Version> {
    for (const [i, { id }] of cluster.nodes.entries())
      expect(await client.admin.transferLeader(`s${i + 1}`, id)).toMatchObject({ leader: id });
    await traffic.progress();
    await traffic.pause();
    for (const node of cluster.nodes) {
      await useSetsAndLocks(cluster, node);
      const through = cluster.connect({ endpoints: [node.http], direct: false, timeoutMs: WAIT_MS });
      expect(await through.count({ prefix: 'stored/' })).toBe(STORED.size);
    }
    await traffic.expectLastWritesVisible();
    await traffic.resume();
    return versions[(await cluster.leaderOf('controller')).id]!;
  }

  const restart = (node: LocalNode, version: Version) => stop(node).then(() => start(node, version));
  return { cluster, client, traffic, whenHealthy, start, restart, observeMixed };
}

async function useLevel2Features(cluster: LocalCluster): Promise<void> {
  await useRedisFeatures(cluster);
  await Promise.all([useRestorePoints(cluster, 'stored/99'), useSettings(cluster)]);
  await useDrains(cluster);
}

/** Fails if a request fails or a write is lost. Skips the test without the release's commit or without Valkey. */
export async function upgradeFrom(release: Release, { skip }: Pick<TestContext, 'skip'>): Promise<void> {
  skip(!hasHistory(release), NEEDS_HISTORY);
  skip(!hasValkey(), NEEDS_VALKEY);
  const { cluster, client, traffic, whenHealthy, start, restart, observeMixed } = await startRelease(release);
  const [n1, n2, n3] = cluster.nodes as [LocalNode, LocalNode, LocalNode];
  const prepared = await prepareLevel4(cluster);
  const firstPlan = await prepareLevel5(cluster);
  const leases = await holdLeases(cluster);

  // n2 does not lead the controller after a restart, so the version of the other two nodes does.
  await restart(n2, 'new');
  expect(await observeMixed()).toBe('old');
  await useLevel4Features(cluster, prepared, { upgraded: n2, old: n1 });
  await expectLevel6Off(cluster, { upgraded: n2, old: n1 });
  await expectLeasesHeld(cluster, leases);
  await restart(n1, 'new');
  await restart(n3, 'new');

  // The rollback opens a data directory that this build has written to, as a leader and as a follower.
  await restart(n2, 'old');
  expect(await observeMixed()).toBe('new');
  await useLevel4Features(cluster, prepared, { upgraded: n1, old: n2 });
  await useLevel5Features(cluster, firstPlan, { upgraded: n1, old: n2 });
  await expectLevel6Off(cluster, { upgraded: n1, old: n2 });
  await expectLeasesHeld(cluster, leases);
  expect(await runOn(cluster, ['upgrade', 'finalize'])).toMatchObject(failure('n2'));
  await outputOf(cluster, ['verify', '--watch']);
  await useLevel2Features(cluster);
  await cancelDrainOfNewNode(cluster, 'n5');
  await restart(n2, 'new');

  await whenHealthy();
  expect(await outputOf(cluster, ['upgrade', 'status'])).toContain(`state ready  active level ${release.level}`);
  expect(await outputOf(cluster, ['upgrade', 'finalize'])).toContain(`state finalized  active level ${NEWEST_LEVEL}`);
  await traffic.progress();
  expect(await countShared(cluster, 'commits')).toBeGreaterThan(0);
  await useSetsAndLocks(cluster, n1);
  await useLevel6Features(cluster);
  await expectLeasesHeld(cluster, leases);
  await endHeldLeases(cluster, leases);
  // The backup continues its target.
  await useRestorePoints(cluster, 'stored/98');
  await traffic.progress();
  await traffic.expectNothingLost();

  const stored = new Map<string, string>();
  for await (const { key, value } of client.list({ prefix: 'stored/', pageSize: 1_000 }))
    stored.set(`${key}`, `${value}`);
  expect([...STORED.keys()].filter((key) => stored.get(key) !== STORED.get(key))).toEqual([]);
  expect((await http(n1.http, 'GET /v1/kv?count_only=true'))['count']).toBeGreaterThan(STORED.size);
  await outputOf(cluster, ['verify', '--watch']);
  await whenHealthy();
  // A replica that cannot read the other version's files is rebuilt, which would hide the failure.
  for (const node of cluster.nodes) expect(cluster.logOf(node).match(/.*"level":[56]0,.*/g)).toBeNull();

  await cluster.kill(n2);
  await expect(start(n2, 'old')).rejects.toThrow('needs a build with feature level');
}
