/** Every running node reports the same findings, in its status and in its metrics. */
import { readFileSync } from 'node:fs';
import { expect, it, onTestFinished, vi } from 'vitest';
import { FINDING_CODES, type FindingCode, findingOf } from '../../../src/kv/api/admin/findings.ts';
import type { ClusterView } from '../../../src/kv/api/index.ts';
import { NodeLiveness } from '../../../src/kv/cluster/peers/node-liveness.ts';
import { ReplicaCorruptError } from '../../../src/raft/index.ts';
import { MemberDriver } from '../../../src/shardctrl/index.ts';
import { scraperOf } from '../../support/scrape.ts';
import { authSettings } from '../../support/sim-auth.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

const HOUR_MS = 3_600_000;

const statusOf = async (cluster: SimCluster, id = 'n1') =>
  unwrap(await cluster.settle(cluster.node(id).admin.cluster({}, 5_000)));

const codesOf = ({ findings }: ClusterView) => findings!.map(({ code }) => code);
const blocksStop = ({ findings }: ClusterView) => findings!.some((finding) => finding.blocks_stop);

/** Returns the status of the first running node. Simulated time stands still during a scrape, so it can await no request. */
async function expectEverywhere(cluster: SimCluster, code: FindingCode, text: RegExp): Promise<ClusterView> {
  const views: ClusterView[] = [];
  for (const { id, node } of cluster.machines.values()) {
    if (node === null) continue;
    const scrape = scraperOf(cluster, id);
    const [found, tolerated] = [await scrape('finding'), await scrape('tolerated_failures')];
    const view = await statusOf(cluster, id);
    expect(view.findings, view.health).toContainEqual(findingOf(code, expect.stringMatching(text)));
    // Only the controller's leader can tell what its drivers wait for without sending a request.
    const known = codesOf(view).filter((each) => each !== 'automation_blocked' || id === cluster.leaderOf(0));
    expect(Object.keys(found).filter((each) => found[each] === 1)).toEqual([...new Set(known)]);
    expect({ hosts: null, zones: null, ...tolerated }).toEqual(view.tolerates);
    views.push(view);
    expect(view.tolerates).toEqual(views[0]!.tolerates);
  }
  return views[0]!;
}

async function started(options: Partial<Parameters<typeof SimCluster.healthy>[0]> = {}): Promise<SimCluster> {
  onTestFinished(() => void vi.restoreAllMocks());
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, ...options });
  await cluster.scheduler.runFor(2_000);
  return cluster;
}

const corrupt = (cluster: SimCluster, node: string, group: number): void =>
  cluster.replica(node, group).reportReadError(new ReplicaCorruptError('bad block'));

it.each([0, 2_500, 2_900, 12_000])('finds nothing once a node is ready after %i ms of downtime', async (downMs) => {
  const cluster = await started();
  cluster.kill('n3');
  await cluster.scheduler.runFor(downMs);
  await cluster.start('n3');
  await cluster.untilHealthy();
  for (let i = 0; i < 40; i++) {
    await cluster.scheduler.runFor(100);
    expect(await statusOf(cluster)).toMatchObject({ findings: [], tolerates: { nodes: 1, hosts: null, zones: null } });
  }
});

it.each(['zone', 'host'])('does not call a majority in one %s healthy', async (label) => {
  // The controller would repair the spread within seconds.
  vi.spyOn(MemberDriver.prototype, 'start').mockReturnValue();
  const cluster = await started({ nodes: 5 });
  for (const [i, machine] of [...cluster.machines.values()].entries()) {
    cluster.kill(machine.id);
    machine.labels = { [label]: 'abacb'[i]! };
    await cluster.start(machine.id);
    await cluster.scheduler.runFor(5_000);
  }
  const view = await expectEverywhere(cluster, 'poor_spread', RegExp(`^s1 would not survive .* one ${label} .a.`));
  expect(view.tolerates).toMatchObject({ nodes: 1, [`${label}s`]: 0 });
  expect(view.health).not.toContain('healthy');
  expect(blocksStop(view)).toBe(false);
});

it.each(['both ways', 'one way'])('reports a link between two followers that is broken %s', async (how) => {
  const cluster = await started({ nodes: 4 });
  if (how === 'one way') cluster.network.sever('n2', 'n3', HOUR_MS);
  else cluster.network.partition('n2', 'n3');
  await cluster.scheduler.runFor(15_000);
  const view = await expectEverywhere(cluster, 'link_down', /n2.*n3|n3.*n2/);
  expect(view).toMatchObject({ health: 'the link is broken between n2 and n3', tolerates: { nodes: 0 } });
  expect(blocksStop(view)).toBe(true);
});

it('does not say that a shard serves while its leader has yet to notice the loss of its majority', async () => {
  const cluster = await started();
  await cluster.chooseLeader(1, 'n1');
  cluster.kill('n3');
  expect((await statusOf(cluster)).health).toContain('s1 is degraded but still serving');
  cluster.kill('n2');
  const { health } = await statusOf(cluster);
  expect(health).toContain('s1 is degraded');
  expect(health).not.toContain('still serving');
});

/** Stops the controller's majority, but no shard. */
async function withoutController(hasToken: boolean): Promise<SimCluster> {
  const cluster = await started({ nodes: 5, auth: authSettings(60_000) });
  if (hasToken)
    unwrap(await cluster.settle(cluster.node('n1').admin.createToken({ name: 'app', roles: ['admin'] }, 5_000)));
  for (const id of ['n3', 'n4', 'n5']) cluster.kill(id);
  await cluster.scheduler.runFor(15_000);
  return cluster;
}

it('counts down the cached tokens while the controller is down', async () => {
  const cluster = await withoutController(true);
  await expectEverywhere(cluster, 'tokens_expiring', /run out in 4\ds/);
  await cluster.scheduler.runFor(60_000);
  const { health } = await expectEverywhere(cluster, 'tokens_expired', /^n1, n2 reject .* 503/);
  expect(health).not.toMatch(/keys are served|still serving/);
});

it('reports the node that has lost its cached tokens in a restart', async () => {
  const cluster = await withoutController(true);
  cluster.kill('n2');
  await cluster.start('n2');
  await cluster.scheduler.runFor(12_000);
  await expectEverywhere(cluster, 'tokens_expired', /^n2 rejects/);
});

it('says that keys are served without the controller if no token depends on it', async () => {
  const cluster = await withoutController(false);
  await cluster.scheduler.runFor(60_000);
  const view = await expectEverywhere(cluster, 'controller_majority_lost', /n3 is down.*'quorate recover'/);
  expect(view.health).toContain('keys are served');
});

it.each([
  ['majority_lost', 1, 2],
  ['majority_lost', 1, 3],
  ['controller_majority_lost', 0, 2],
] as const)(
  'reports %s if the leader of group %i is corrupt during a rebuild, with %i members',
  async (code, group, size) => {
    const cluster = await started();
    corrupt(cluster, 'n3', group);
    await cluster.until(() => cluster.nodes.every(({ maps }) => maps.membersOf(group).length === size), 'the rebuild');
    corrupt(cluster, cluster.leaderOf(group)!, group);
    await cluster.scheduler.runFor(15_000);
    expect((await expectEverywhere(cluster, code, /corrupt data.*'quorate recover'/)).tolerates.nodes).toBe(0);
    const { admin } = cluster.node('n2');
    const { confirm } = unwrap(await cluster.settle(admin.recover({ lost: [] }, 30_000)));
    unwrap(await cluster.settle(admin.recover({ lost: [], confirm: confirm! }, 30_000)));
    await cluster.until(() => admin.assessment()!.findings.length === 0, 'the findings to end');
  },
);

it('names recover if one member is down and another is corrupt, but not during an election', async () => {
  const cluster = await started();
  cluster.kill('n1');
  expect(codesOf(await statusOf(cluster, 'n2'))).not.toContain('majority_lost');
  corrupt(cluster, 'n2', 1);
  await cluster.scheduler.runFor(15_000);
  await expectEverywhere(cluster, 'majority_lost', /n1 is down, n2 has corrupt data/);
});

it('says whose view a lost majority is, because that node may only be cut off', async () => {
  const cluster = await started();
  cluster.network.split(['n2'], ['n1', 'n3']);
  await cluster.scheduler.runFor(15_000);
  expect((await statusOf(cluster, 'n2')).health).toMatch(/s1 has no majority as seen from n2 .*network is partitioned/);
  expect(codesOf(await statusOf(cluster, 'n1'))).not.toContain('majority_lost');
});

it('does not count on a node that is stopping', async () => {
  const cluster = await started();
  await cluster.settle(cluster.node('n3').prepareStop(5_000));
  const view = await expectEverywhere(cluster, 'node_leaving', /n3 is stopping/);
  expect([view.tolerates.nodes, blocksStop(view)]).toEqual([0, true]);
});

it.each([
  ['backup', 26 * HOUR_MS, {}],
  ['restore point', HOUR_MS, { interval_ms: 10_000 }],
])('warns of a late %s without blocking a stop', async (_, ageMs, more) => {
  const cluster = await started();
  const { admin, clusterClock } = cluster.node('n1');
  const record = async (agoMs: number) => {
    const created = new Date(clusterClock.unixMs() - agoMs).toISOString();
    unwrap(await cluster.settle(admin.recordBackup({ created, keys: 0, bytes: 0, ...more }, 5_000)));
    await cluster.untilApplied();
  };
  await record(ageMs);
  expect(blocksStop(await expectEverywhere(cluster, 'backup_overdue', /overdue/))).toBe(false);
  await record(0);
  expect(codesOf(await statusOf(cluster))).toEqual([]);
});

it('warns of the published LevelDB', async () => {
  vi.spyOn(NodeLiveness.prototype, 'levelDb', 'get').mockReturnValue({ build: 'published', warns: true });
  const view = await expectEverywhere(await started(), 'leveldb_unpatched', /on n1, n2, n3/);
  expect([view.storage_warnings, blocksStop(view)]).toEqual([[view.findings[0]!.message], false]);
});

it('stays short when half of 24 nodes with 48 shards are down', async () => {
  const cluster = await started({ nodes: 24, shards: 48 });
  for (let i = 2; i <= 24; i += 2) cluster.kill(`n${i}`);
  await cluster.scheduler.runFor(12_000);
  const { health } = await statusOf(cluster);
  expect(health).toContain('and 4 more are down');
  expect(health.length).toBeLessThan(800);
});

it('names a zone whose nodes are all down', async () => {
  const cluster = await started({ nodes: 9 });
  for (const id of ['n5', 'n6', 'n7', 'n8', 'n9']) {
    cluster.kill(id);
    cluster.machines.get(id)!.labels = { zone: id < 'n7' ? 'a' : 'b' };
    await cluster.start(id);
    await cluster.scheduler.runFor(5_000);
  }
  for (const id of ['n6', 'n7', 'n8', 'n9']) cluster.kill(id);
  await cluster.scheduler.runFor(12_000);
  expect((await statusOf(cluster)).health).toContain('n9 are down (all of zone b)');
});

it('documents every code', () => {
  const page = readFileSync(new URL('../../../docs/operators/monitoring.md', import.meta.url), 'utf8');
  for (const code of FINDING_CODES) {
    const { severity, blocks_stop: blocks } = findingOf(code as FindingCode, '');
    expect(page).toContain(`| \`${code}\` | ${severity} | ${blocks ? 'yes' : 'no'} |`);
  }
});
