/** Work that could not end is refused, work that waits is named in the status, and all of it can be cancelled. */
import { describe, expect, it } from 'vitest';
import { hasAnyReplica } from '../../../src/shardctrl/index.ts';
import { expectAll, expectSettled, fill, left, mapOf, membersOf } from '../../support/membership.ts';
import { errorOf, SimCluster, unwrap } from '../../support/sim-cluster.ts';

const TIMEOUT_MS = 8_000;

async function start(options: ConstructorParameters<typeof SimCluster>[0]) {
  const cluster = await SimCluster.healthy(options);
  await fill(cluster, 'n1');
  const { admin } = cluster.node('n1');
  const findings = async () => unwrap(await cluster.settle(admin.cluster({}, TIMEOUT_MS))).findings;
  return {
    cluster,
    admin,
    findings,
    drain: (id: string) => cluster.settle(admin.removeNode({ id }, TIMEOUT_MS)),
    async lose(...ids: string[]): Promise<void> {
      for (const id of ids) cluster.kill(id);
      await cluster.until(
        () => ids.every((id) => admin.assessment()!.health.includes(`${id} is down`)),
        `${ids} to be down`,
      );
    },
    async untilStatusSays(text: RegExp): Promise<void> {
      const says = async (): Promise<string> => (await findings()).map(({ message }) => message).join('\n');
      for (let tries = 0; tries < 30 && !text.test(await says()); tries++) await cluster.scheduler.runFor(1_000);
      expect(await says()).toMatch(text);
    },
  };
}

describe('a drain', () => {
  it('is refused if too few running nodes would remain, unless it removes the dead node', async () => {
    const { cluster, drain, lose } = await start({ nodes: 4, shards: 4 });
    await lose('n4');
    expect(errorOf(await drain('n3'))).toMatchObject({
      code: 'plan_impossible',
      detail: expect.stringContaining('only 2 running nodes would be left, because n4 is down'),
    });
    unwrap(await drain('n4'));
    await left(cluster, 'n4');
  });

  it('is refused if the running plan needs the node for more replicas', async () => {
    const { cluster, admin, drain } = await start({ nodes: 4, shards: 4 });
    const { id } = unwrap(await cluster.settle(admin.reshard({ replicas: 4, dry_run: false }, TIMEOUT_MS)));
    unwrap(await cluster.settle(admin.pausePlan({ id }, TIMEOUT_MS)));
    expect(errorOf(await drain('n3')).detail).toContain('have 4 replicas, and only 3 nodes would be left');
  });

  it('can be cancelled when a node dies during it, so that the dead node can be removed instead', async () => {
    const { cluster, admin, drain, lose, untilStatusSays } = await start({ nodes: 4, shards: 4 });
    unwrap(await drain('n3'));
    await lose('n4');
    await untilStatusSays(/the drain of n3 is waiting/);
    expect(errorOf(await drain('n4')).code).toBe('plan_impossible');
    for (let i = 0; i < 2; i++)
      expect(unwrap(await cluster.settle(admin.cancelDrain({ id: 'n3' }, TIMEOUT_MS))).state).toBe('healthy');
    unwrap(await drain('n4'));
    await left(cluster, 'n4');
    await expectSettled(cluster);
    expect(membersOf(cluster, 1)).toEqual(['n1', 'n2', 'n3']);
    await expectAll(cluster, 'n3');
    expect(errorOf(await cluster.settle(admin.cancelDrain({ id: 'n4' }, TIMEOUT_MS))).detail).toContain('already left');
  });

  it('gives the node replicas again if it is cancelled after the last one has moved', async () => {
    const { cluster, admin, drain } = await start({ nodes: 4, shards: 4 });
    // A node that still has clients is not removed.
    cluster.node('n4').service.servesClients = true;
    unwrap(await drain('n4'));
    await cluster.until(() => cluster.node('n4').service.reason === 'drained', 'n4 to be drained');
    unwrap(await cluster.settle(admin.cancelDrain({ id: 'n4' }, TIMEOUT_MS)));
    await cluster.until(() => hasAnyReplica(mapOf(cluster), 'n4'), 'n4 to get a replica');
    await expectSettled(cluster);
    expect(cluster.errors).toEqual([]);
  });
});

it('names a membership change that waits for a dead node, and rolls it back when it is cancelled', async () => {
  const { cluster, admin, untilStatusSays } = await start({ nodes: 4, shards: 1 });
  cluster.kill('n4');
  unwrap(await cluster.settle(admin.changeMembers({ id: 's1', add: ['n4'], remove: ['n3'] }, TIMEOUT_MS)));
  await untilStatusSays(/the membership change of s1 is waiting: no working replica on n4/);
  unwrap(await cluster.settle(admin.cancelMemberChange({ id: 's1' }, TIMEOUT_MS)));
  await cluster.until(() => cluster.controller().changes().length === 0, 'the rollback', 5_000);
  expect(mapOf(cluster).shards[0]).toMatchObject({ joining: [], members: { length: 3 } });
});

it('skips the remaining replicas of a compaction that is cancelled', async () => {
  const { cluster, admin } = await start({ nodes: 3, shards: 2 });
  const [started, cancelled] = await cluster.settle(
    admin.compact({}, TIMEOUT_MS).then(async (first) => [first, await admin.cancelCompaction({}, TIMEOUT_MS)] as const),
  );
  expect(unwrap(started).nodes[0]!.pending).toHaveLength(3);
  expect(unwrap(cancelled).nodes[0]).toMatchObject({
    pending: [],
    skipped: { 2: { reason: 'cancelled by an operator' } },
  });
});

describe('the status', () => {
  it('says that a plan is paused, and lets nodes be stopped meanwhile', async () => {
    const { cluster, admin, findings } = await start({ nodes: 3, shards: 3 });
    const request = { shards: 2, max_rate_bytes: 1_024, dry_run: false };
    const { id } = unwrap(await cluster.settle(admin.reshard(request, TIMEOUT_MS)));
    expect(await findings()).toMatchObject([{ code: 'resharding', blocks_stop: true }]);
    unwrap(await cluster.settle(admin.pausePlan({ id }, TIMEOUT_MS)));
    const paused = [{ code: 'plan_paused', blocks_stop: false, message: expect.stringContaining('plan p1 is paused') }];
    expect(await findings()).toMatchObject(paused);
    await cluster.untilApplied();
    expect(admin.assessment()!.findings).toMatchObject(paused);
  });

  it('names the shard that a plan is waiting for', async () => {
    const { cluster, admin, lose, untilStatusSays } = await start({ nodes: 5, shards: 2 });
    await lose('n4', 'n5');
    unwrap(await cluster.settle(admin.move({ slots: '0-99', to: 's2', dry_run: false }, TIMEOUT_MS)));
    await untilStatusSays(/plan p1 is waiting: s2 has no majority/);
    expect(errorOf(await cluster.settle(admin.removeNode({ id: 'n5' }, TIMEOUT_MS))).detail).toContain(
      's2 has no majority',
    );
  });
});
