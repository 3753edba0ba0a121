/** Tests plan control, cluster status and readiness on a simulated cluster. */
import { describe, expect, it } from 'vitest';
import type { PlanAction } from '../../../src/kv/api/index.ts';
import { errorOf, listRequest, SimCluster, unwrap } from '../../support/sim-cluster.ts';

const move = (slots: string, to: string, dry_run = false) => ({ slots, to, dry_run });

describe('starting a plan', () => {
  it.each(['n1', 'n4'])('rejects invalid requests on %s', { tags: 'slow' }, async (id) => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    const { admin } = cluster.node(id);
    for (const dry of [true, false]) {
      const rejection = async (slots: string, to: string) =>
        errorOf(await cluster.settle(admin.move(move(slots, to, dry), 3_000)));
      expect((await rejection('0-99', 's9')).code).toBe('not_found');
      expect((await rejection('0-99', 'nine')).code).toBe('invalid_argument');
      expect((await rejection('0-99999', 's1')).code).toBe('invalid_argument');
      expect((await rejection('99-0', 's1')).code).toBe('invalid_argument');
      expect((await rejection('x', 's1')).code).toBe('invalid_argument');
      const tooMany = await cluster.settle(admin.reshard({ shards: 4, replicas: 9, dry_run: dry }, 3_000));
      expect(errorOf(tooMany)).toMatchObject({ code: 'plan_impossible' });
    }
    expect(errorOf(await cluster.settle(admin.plan({ id: '999' }, 1_000))).code).toBe('not_found');
    expect(errorOf(await cluster.settle(admin.latestPlan({}, 1_000))).code).toBe('not_found');
  });

  it('accepts slots in any order and returns the started plan', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    const started = unwrap(await cluster.settle(cluster.node('n4').admin.move(move('7,0-3,2', 's2'), 3_000)));
    expect(started.moves).toMatchObject([{ slots: '0-3,7', from: 's1', to: 's2' }]);
    // The default.
    expect(started.max_pause_ms).toBe(50);
    const fetched = unwrap(await cluster.settle(cluster.node('n2').admin.plan({ id: started.id }, 3_000)));
    expect(fetched.id).toBe(started.id);
    await cluster.untilPlanEnds();
    const done = unwrap(await cluster.settle(cluster.node('n4').admin.latestPlan({}, 3_000)));
    expect(done).toMatchObject({ id: started.id, state: 'done', history: [{ id: started.id, state: 'done' }] });
  });

  it('accepts only one of several concurrent plans', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    const call = (id: string) => cluster.node(id).admin.reshard({ shards: 3, dry_run: false }, 5_000);
    const results = await cluster.settle(Promise.all([call('n1'), call('n2'), call('n3')]));
    expect(results.filter((result) => result.ok)).toHaveLength(1);
    for (const result of results) if (!result.ok) expect(errorOf(result).code).toBe('conflict');
    await cluster.untilPlanEnds();
  });
});

describe('a plan with two replicas per shard', { tags: 'slow' }, () => {
  it('warns in the dry run, the plan and the log', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 1 });
    const call = (shards: number, replicas: number | undefined, dry_run: boolean) => {
      const request = { shards, dry_run, ...(replicas === undefined ? {} : { replicas }) };
      return cluster.settle(cluster.node('n4').admin.reshard(request, 3_000));
    };
    const warning = expect.stringContaining('two replicas take no writes as soon as one of their nodes is away');
    expect(unwrap(await call(2, 2, true)).warnings).toContainEqual(warning);
    expect(unwrap(await call(2, undefined, true)).warnings).not.toContainEqual(warning);
    expect(unwrap(await call(2, 2, false)).warnings).toContainEqual(warning);
    await cluster.untilPlanEnds();
    expect(unwrap(await cluster.settle(cluster.node('n1').admin.latestPlan({}, 3_000))).warnings).toContainEqual(
      warning,
    );
    const hosts = cluster
      .controller()
      .map()!
      .shards[1]!.members.map(({ node }) => node);
    const hasWarned = (node: string): boolean =>
      cluster.warnings.some((text) => text.startsWith(node) && text.includes('s2 has two replicas'));
    await cluster.until(() => hosts.every(hasWarned), 'a warning on each member', 10_000);
  });
});

describe('a running plan', () => {
  const states = (cluster: SimCluster) =>
    cluster
      .controller()
      .latestPlan()!
      .moves.map(({ moved }) => moved.length > 0);
  const running = async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    const { id } = unwrap(
      await cluster.settle(cluster.node('n4').admin.reshard({ shards: 4, method: 'copy', dry_run: false }, 3_000)),
    );
    const control = (action: PlanAction, by = 'n4') =>
      cluster.settle(cluster.node(by).admin[`${action}Plan`]({ id }, 3_000));
    return { cluster, id, steer: control };
  };

  it('can be paused and resumed from any node', { tags: 'slow' }, async () => {
    const { cluster, steer: control } = await running();
    expect(unwrap(await control('pause')).state).toBe('paused');
    await cluster.scheduler.runFor(5_000);
    expect(cluster.controller().batches()).toEqual([]);
    const before = states(cluster);
    await cluster.scheduler.runFor(20_000);
    expect(states(cluster)).toEqual(before);
    expect(before).toContain(false);
    expect(unwrap(await control('pause', 'n1')).state).toBe('paused');
    expect(unwrap(await control('resume', 'n2')).state).toBe('running');
    await cluster.untilPlanEnds();
    expect(cluster.controller().latestPlan()).toMatchObject({ status: 'done' });
  });

  it('can be cancelled while paused, after which another can start', { tags: 'slow' }, async () => {
    const { cluster, id, steer: control } = await running();
    await control('pause');
    expect(unwrap(await control('cancel')).reason).toBe('cancelled by request');
    await cluster.untilPlanEnds();
    const ended = unwrap(await cluster.settle(cluster.node('n1').admin.plan({ id }, 3_000)));
    expect(ended).toMatchObject({ state: 'cancelled', reason: 'cancelled by request' });
    for (const action of ['pause', 'resume', 'cancel'] as const) {
      expect(errorOf(await control(action))).toMatchObject({
        code: 'conflict',
        detail: expect.stringContaining('has already finished'),
      });
    }
    unwrap(await cluster.settle(cluster.node('n2').admin.reshard({ shards: 3, dry_run: false }, 3_000)));
    await cluster.untilPlanEnds();
    expect(cluster.controller().latestPlan()).toMatchObject({ status: 'done' });
  });

  it('is not affected by requests for another id', { tags: 'slow' }, async () => {
    const { cluster } = await running();
    const { admin } = cluster.node('n3');
    expect(errorOf(await cluster.settle(admin.cancelPlan({ id: 'p9' }, 3_000)))).toEqual({
      code: 'not_found',
      detail: 'there is no plan p9',
    });
    for (const id of ['', 'x'.repeat(300)])
      expect(errorOf(await cluster.settle(admin.pausePlan({ id }, 3_000))).code).toBe('invalid_argument');
    await cluster.untilPlanEnds();
    expect(cluster.controller().latestPlan()).toMatchObject({ status: 'done' });
  });
});

describe('without a controller quorum', () => {
  it('completes every call by its deadline', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    for (const id of ['n1', 'n2', 'n3']) if (id !== 'n1') cluster.kill(id);
    await cluster.scheduler.runFor(5_000);
    for (const id of ['n1', 'n4']) {
      const { admin } = cluster.node(id);
      const within = async <T>(call: Promise<T>): Promise<T> => {
        const fromMs = cluster.scheduler.nowMs;
        const result = await cluster.settle(call);
        expect(cluster.scheduler.nowMs - fromMs).toBeLessThanOrEqual(1_100);
        return result;
      };
      expect(errorOf(await within(admin.reshard({ shards: 3, dry_run: false }, 1_000))).code).toMatch(
        /^(no_leader|outcome_unknown)$/,
      );
      expect(errorOf(await within(admin.reshard({ shards: 3, dry_run: true }, 1_000))).code).toBe('unavailable');
      expect(errorOf(await within(admin.move(move('0-9', 's2'), 1_000))).code).toMatch(/^(no_leader|outcome_unknown)$/);
      expect(errorOf(await within(admin.latestPlan({}, 1_000))).code).toBe('unavailable');
      expect(errorOf(await within(admin.map({ epoch: 99 }, 1_000))).code).toBe('unavailable');
      expect(unwrap(await within(admin.map({ wait_epoch: 99 }, 1_000))).epoch).toBe(1);
      const list = within(
        cluster.node(id).kv.list(listRequest({ limit: 10 }), { timeoutMs: 1_000, noForward: false, requestId: 'test' }),
      );
      expect(await list).toMatchObject({
        kind: 'failed',
        error: { code: expect.stringMatching(/^(no_leader|unavailable)$/) },
      });
    }
  });

  it('serves old maps from the local replica', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    unwrap(await cluster.settle(cluster.node('n1').admin.move(move('0-3', 's2'), 3_000)));
    await cluster.untilPlanEnds();
    await cluster.until(() => cluster.node('n1').maps.epoch > 1, 'the new map');
    cluster.kill('n2');
    cluster.kill('n3');
    await cluster.scheduler.runFor(3_000);
    expect(unwrap(await cluster.settle(cluster.node('n1').admin.map({ epoch: 1 }, 1_000))).epoch).toBe(1);
  });
});

describe('cluster status', () => {
  const view = async (cluster: SimCluster, id: string) =>
    unwrap(await cluster.settle(cluster.node(id).admin.cluster({}, 2_000)));

  it('uses the singular for one shard', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    await cluster.put('n1', 'k', 'value');
    await cluster.scheduler.runFor(2_000);
    expect((await view(cluster, 'n2')).health).toBe('the only shard serves on 3 healthy nodes');
  });

  it('shows leaders, key counts and health', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    await cluster.put('n1', 'k', 'value');
    for (const id of ['n1', 'n2', 'n3']) {
      const seen = await view(cluster, id);
      expect(seen.health).toBe('all 2 shards serve on 3 healthy nodes');
      expect(seen.nodes.map(({ state }) => state)).toEqual(['healthy', 'healthy', 'healthy']);
      expect(seen.shards.map(({ leader, state }) => [leader, state])).toEqual([
        [cluster.leaderOf(1), 'ok'],
        [cluster.leaderOf(2), 'ok'],
      ]);
      expect(seen.shards.reduce((keys, shard) => keys + (shard.keys ?? 0), 0)).toBe(1);
      expect(seen.controller.leader).toBe(cluster.leaderOf(0));
    }
  });

  it('shares polls between concurrent requests without returning stale data', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    const { admin } = cluster.node('n2');
    const call = () => Array.from({ length: 200 }, () => admin.cluster({}, 8_000));
    const early = call();
    await cluster.put('n1', 'k', 'value');
    const late = call();
    const [first, ...others] = (await cluster.settle(Promise.all([...early, ...late]))).map(unwrap);
    expect(new Set([first, ...others]).size).toBeLessThanOrEqual(4);
    const keysOf = ({ shards }: (typeof others)[number]) => shards.reduce((keys, shard) => keys + (shard.keys ?? 0), 0);
    expect(others.slice(-late.length).map(keysOf)).toEqual(late.map(() => 1));
  });

  it('marks a dead node suspect, then down, and degrades its shards', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    cluster.kill('n3');
    await cluster.scheduler.runFor(4_500);
    const stateOf3 = async () => (await view(cluster, 'n1')).nodes.find(({ id }) => id === 'n3')!.state;
    expect(await stateOf3()).toBe('suspect');
    await cluster.scheduler.runFor(8_000);
    expect(await stateOf3()).toBe('down');
    const seen = await view(cluster, 'n1');
    expect(seen.shards[0]).toMatchObject({ state: 'degraded' });
    expect(seen.shards[0]!.members.find(({ node }) => node === 'n3')).toMatchObject({ role: 'unknown', state: 'down' });
    expect(seen.health).toContain('n3 is down');
    cluster.kill('n2');
    await cluster.scheduler.runFor(12_000);
    const alone = await view(cluster, 'n1');
    expect(alone.shards[0]).toMatchObject({ state: 'no_leader', leader: null, keys: null });
    expect(alone.health).toContain('s1 has no leader and cannot serve');
    expect(alone.controller.leader).toBeNull();
    expect(alone.health).toContain('the controller has no leader');
    expect(cluster.node('n1').admin.readiness().ready).toBe(false);
  });

  it('marks no node down just after a restart', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    cluster.kill('n1');
    const again = await cluster.start('n1');
    await cluster.until(() => again.maps.map !== null, 'the map');
    const seen = await view(cluster, 'n1');
    expect(seen.nodes.map(({ state }) => state)).not.toContain('down');
  });

  it('shows shards that are being created or retired', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    const seen = new Set<string>();
    const watch = async (shards: number): Promise<void> => {
      unwrap(await cluster.settle(cluster.node('n4').admin.reshard({ shards, dry_run: false }, 3_000)));
      while (cluster.controller().runningPlan() !== null) {
        for (const { id, state } of (await view(cluster, 'n4')).shards) seen.add(`${id} ${state}`);
        await cluster.scheduler.runFor(2);
      }
    };
    await watch(3);
    expect([...seen]).toContain('s3 creating');
    await watch(1);
    expect([...seen].filter((text) => text.endsWith('retiring'))).toHaveLength(2);
    expect((await view(cluster, 'n4')).shards.map(({ state }) => state)).toEqual(['ok']);
  });

  it('warns of shards with two replicas', async () => {
    const cluster = await SimCluster.healthy({ nodes: 2, shards: 1, replicas: 2 });
    expect((await view(cluster, 'n1')).health).toContain('s1 has two replicas: writes stop if one node fails');
  });
});

describe('readiness', { tags: 'slow' }, () => {
  it('requires the map and a known leader for every local replica', async () => {
    const cluster = new SimCluster({ nodes: 4, shards: 2 });
    const lone = await cluster.start('n1');
    expect(lone.admin.readiness()).toMatchObject({ ready: false });
    for (const id of ['n2', 'n3', 'n4']) await cluster.start(id);
    await cluster.untilHealthy();
    for (const node of cluster.nodes) {
      const { ready, checks } = node.admin.readiness();
      expect([ready, checks.length]).toEqual([true, 1 + node.host.groups().length]);
    }
    cluster.isolate('n1');
    await cluster.until(() => !lone.admin.readiness().ready, 'n1 to notice');
    cluster.heal();
    await cluster.until(() => lone.admin.readiness().ready, 'n1 to come back');
  });
});
