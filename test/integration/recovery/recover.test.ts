/** Recovery from a lost majority, in the situations that test/sim/disaster does not produce or cannot judge. */
import { describe, expect, it } from 'vitest';
import { kvMachineOf } from '../../../src/kv/cluster/replica/state-access.ts';
import { ReplicaCorruptError } from '../../../src/raft/index.ts';
import { isRecovering, rebuildsOf } from '../../../src/shardctrl/index.ts';
import { errorOf, get, put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { causesOf, expectRestored, mapOf } from '../replacement/helpers.ts';
import { keyOn, onApply, run, send, startMove, together, transfer, useSoloCommits } from '../txn/helpers.ts';
import { keyOf, populatedCluster, slotOf } from '../verify/verify-helpers.ts';

const LOST = ['n2', 'n3'];

const request = (cluster: SimCluster, input: { lost: string[]; confirm?: string }, at = 'n1') =>
  cluster.settle(cluster.node(at).admin.recover(input, 30_000));

async function recover(cluster: SimCluster, lost = LOST, at = 'n1') {
  for (const id of lost) cluster.kill(id);
  const { confirm } = unwrap(await request(cluster, { lost }, at));
  return unwrap(await request(cluster, { lost, confirm: confirm! }, at));
}

/** Ends the node's log of the group here. */
async function cutOff(cluster: SimCluster, group: number, id = 'n1'): Promise<void> {
  await cluster.scheduler.runFor(300);
  cluster.replica(id, group).step = () => undefined;
  await cluster.until(() => ![null, id].includes(cluster.leaderOf(group)), 'another leader');
}

async function restart(cluster: SimCluster, id: string): Promise<void> {
  cluster.kill(id, 'power-cut');
  await cluster.start(id);
}

async function moveKey(cluster: SimCluster, key: string, to: number): Promise<void> {
  await startMove(cluster, key, to);
  await cluster.untilPlanEnds();
}

function watch(cluster: SimCluster, cursor: string | null, at = 'n1') {
  const filter = { kind: 'prefix', bytes: Buffer.alloc(0) } as const;
  const context = { timeoutMs: 5_000, noForward: false, requestId: 'test' };
  const encode = (event: object) => ('cursor' in event ? `${event.cursor}\n` : '');
  return cluster.settle(cluster.node(at).kv.watch({ filter, cursor, initial: false, encode }, context));
}

describe('recover', () => {
  it('changes nothing unless a majority is lost, the lost nodes are exact and the preview is confirmed', {
    tags: 'slow',
  }, async () => {
    const cluster = await populatedCluster();
    const refusal = async (lost: string[]) => errorOf(await request(cluster, { lost, confirm: 'guess' })).detail;
    cluster.kill('n3');
    expect(unwrap(await request(cluster, { lost: ['n3'] })).state).toBe('not_needed');
    expect(await refusal(LOST)).toContain('n2 is not lost');
    cluster.kill('n2');
    expect(await refusal([])).toMatch(/^cannot reach n2, n3: .* --lost n2,n3$/);
    expect(await refusal(['n3'])).toMatch(/^cannot reach n2: .* --lost n2,n3$/);
    expect(await refusal(['n1', ...LOST])).toContain('n1 is not lost');
    expect(await refusal(['n9', ...LOST])).toContain('no node n9');
    expect(await refusal(LOST)).toContain('the code is wrong');
    expect(unwrap(await request(cluster, { lost: LOST })).state).toBe('preview');
    for (const id of LOST) await cluster.start(id);
    await expectRestored(cluster, ...LOST);
  });

  it('keeps an acknowledged write whose commit the survivor of two nodes has not seen', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 2, shards: 1 });
    const [leader, survivor] = cluster.leaderOf(1) === 'n1' ? ['n1', 'n2'] : ['n2', 'n1'];
    await cluster.settle(cluster.send(leader, put('key', 'last')).then(() => cluster.kill(leader)));
    await cluster.scheduler.runFor(1_000);
    expect(kvMachineOf(cluster.replica(survivor, 1)).lookup(Buffer.from('key')).kind).toBe('missing');
    await recover(cluster, [leader], survivor);
    await restart(cluster, survivor);
    expect(await cluster.value(survivor, 'key')).toBe('last');
  });

  it('chooses the most advanced survivor of each group', async () => {
    const cluster = await populatedCluster({ nodes: 5, replicas: 5 });
    await cutOff(cluster, 1, 'n1');
    await cutOff(cluster, 2, 'n2');
    for (const shard of [1, 2]) await cluster.put('n3', keyOf(cluster, shard), 'new');
    const { groups } = await recover(cluster, ['n3', 'n4', 'n5']);
    expect(groups.slice(1).map(({ node }) => node)).toEqual(['n2', 'n1']);
    for (const shard of [1, 2]) expect(await cluster.value('n1', keyOf(cluster, shard))).toBe('new');
  });

  it('continues after most replicas of a shard have become corrupt', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster();
    for (const id of LOST) cluster.replica(id, 1).reportReadError(new ReplicaCorruptError('injected'));
    const { groups } = await recover(cluster, []);
    expect(groups.map(({ state }) => state)).toEqual(['intact', 'forced', 'intact']);
    await cluster.until(() => cluster.node('n1').maps.membersOf(1).length === 1, 'the closing map');
    await cluster.until(() => cluster.node('n1').maps.membersOf(1).length === 3, 'three replicas');
    await expectRestored(cluster, ...LOST);
  });

  it('repeats no revision, expires cursors and accepts session tokens from beyond the surviving log', {
    tags: 'slow',
  }, async () => {
    const cluster = await populatedCluster();
    const key = keyOf(cluster, 1);
    await cutOff(cluster, 1);
    const clientAt = (id: string) =>
      cluster.http.client({ endpoints: [`http://${id}:80`], timeoutMs: 8_000, direct: false, random: cluster.random });
    const [before, after] = [clientAt('n2'), clientAt('n1')];
    const lost = await cluster.settle(before.put(key, 'lost'));
    const cursor = (await cluster.settle(unwrap(await watch(cluster, null, 'n2')).next()))!.split('\n')[0]!;
    await recover(cluster);
    after.joinSession(before.sessionToken);
    expect(String((await cluster.settle(after.get(key, { consistency: 'session' })))?.value)).toBe('v');
    expect(Number((await cluster.settle(after.put(key, 'new'))).revision)).toBeGreaterThan(Number(lost.revision));
    expect(errorOf(await watch(cluster, cursor)).code).toBe('cursor_expired');
    unwrap(await watch(cluster, null));
  });

  it('takes a slot from a source that has forgotten giving it away', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster();
    const key = keyOf(cluster, 1);
    await cutOff(cluster, 1);
    await moveKey(cluster, key, 2);
    await cluster.put('n2', key, 'moved');
    await recover(cluster);
    expect(cluster.shard(1).serves(slotOf(key))).toBe(false);
    expect(await cluster.value('n1', key)).toBe('moved');
  });

  it('reports a slot that the source has purged and the destination has forgotten', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster();
    const key = keyOf(cluster, 1);
    await cutOff(cluster, 2);
    await moveKey(cluster, key, 2);
    expect((await recover(cluster)).slots).toEqual([{ slots: String(slotOf(key)), owner: 's2', data: 'none' }]);
    expect(await cluster.value('n1', key)).toBeNull();
  });

  it('adopts a shard that the surviving controller has not heard of', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster();
    await cutOff(cluster, 0);
    unwrap(await cluster.settle(cluster.node('n2').admin.reshard({ shards: 3, dry_run: false }, 8_000)));
    await cluster.untilPlanEnds();
    await cluster.scheduler.runFor(10_000);
    const { epoch, shards } = mapOf(cluster);
    for (const id of LOST) cluster.kill(id);
    await restart(cluster, 'n1');
    await recover(cluster);
    expect(mapOf(cluster).epoch).toBeGreaterThan(epoch);
    expect(mapOf(cluster).shards.map(({ slots }) => slots)).toEqual(shards.map(({ slots }) => slots));
  });

  it('rebuilds the controller when neither a replica nor a map survives', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster({ nodes: 4, replicas: 4 });
    const lost = ['n1', ...LOST];
    for (const id of lost) cluster.kill(id);
    await restart(cluster, 'n4');
    expect((await recover(cluster, lost, 'n4')).groups[0]!.state).toBe('empty');
    for (const id of lost) cluster.wipe(id, 'everything');
    for (const id of lost) await cluster.start(id);
    await cluster.until(() => mapOf(cluster).shards.every(({ members }) => members.length === 4), 'four replicas');
    await expectRestored(cluster, ...lost);
  });

  it.each([
    { lagging: 2, outcome: 'committed', at: 'txn_finish', values: ['-1', null] },
    { lagging: 1, outcome: 'aborted', at: 'txn_commit', values: [null, null] },
  ])(
    'reports a transaction that s$lagging has missed as $outcome',
    { tags: 'slow' },
    async ({ lagging, outcome, at, values }) => {
      const cluster = await populatedCluster();
      const keys = [keyOn(cluster, 1, 'a'), keyOn(cluster, 2, 'b')] as const;
      await cutOff(cluster, lagging);
      onApply(({ kind }) => {
        if (kind === at) for (const id of LOST) cluster.isolate(id);
      });
      await cluster.settle(send(cluster, transfer(...keys), { node: 'n2' }));
      expect((await recover(cluster)).transactions).toMatchObject([{ outcome }]);
      expect([await cluster.value('n1', keys[0]), await cluster.value('n1', keys[1])]).toEqual(values);
      expect((await run(cluster, transfer(...keys))).status).toBe(200);
    },
  );

  it.each([1, 2])('names a finished transaction that s%i has never seen', { tags: 'slow' }, async (lagging) => {
    const cluster = await populatedCluster();
    const keys = [keyOn(cluster, 1, 'a'), keyOn(cluster, 2, 'b')] as const;
    await run(cluster, transfer(keyOn(cluster, 1, 'whole'), keyOn(cluster, 2, 'whole')));
    await cutOff(cluster, lagging);
    expect((await run(cluster, transfer(...keys), { node: 'n2' })).status).toBe(200);
    await cluster.scheduler.runFor(2_000);
    for (const id of LOST) cluster.kill(id);
    await restart(cluster, 'n1');
    const detail = `its writes on s${lagging} are lost`;
    const transactions = [{ outcome: 'committed', detail, keys: keys.map((key) => ({ key })) }];
    expect(unwrap(await request(cluster, { lost: LOST }))).toMatchObject({ transactions });
    expect(await recover(cluster)).toMatchObject({ transactions, transactions_complete: true });
  });

  it.each([1, 2])('completes a solo commit that s%i has only prepared', { tags: 'slow' }, async (lagging) => {
    useSoloCommits();
    const cluster = await populatedCluster();
    const keys = [keyOn(cluster, 1, 'a'), keyOn(cluster, 2, 'b')] as const;
    const replica = cluster.replica('n1', lagging);
    if (replica.isLeader) replica.transferLeader('n2');
    await cluster.scheduler.runFor(300);
    const [step, { lastIndex }] = [replica.step.bind(replica), replica];
    replica.step = (from, message) => void (replica.lastIndex === lastIndex && step(from, message));
    expect((await run(cluster, transfer(...keys), { node: 'n2' })).status).toBe(200);
    await cluster.scheduler.runFor(500);
    expect([replica.lastIndex, cluster.shard(1).txns.bytes]).toEqual([lastIndex + 1, 0]);
    const { transactions } = await recover(cluster);
    expect(transactions.map(({ detail }) => detail)).toEqual(
      lagging === 1 ? [expect.stringContaining('is whole')] : [],
    );
    expect([await cluster.value('n1', keys[0]), await cluster.value('n1', keys[1])]).toEqual(['-1', '1']);
  });

  it.each([1, 2])('completes a shared commit of which s%i has one entry', { tags: 'slow' }, async (lagging) => {
    const cluster = await populatedCluster();
    const [a, b] = [keyOn(cluster, 1, 'a'), keyOn(cluster, 2, 'b')];
    const replica = cluster.replica('n1', lagging);
    if (replica.isLeader) replica.transferLeader('n2');
    await cluster.scheduler.runFor(300);
    const [step, { lastIndex }] = [replica.step.bind(replica), replica];
    replica.step = (from, message) => void (replica.lastIndex === lastIndex && step(from, message));
    const reset = { compare: [{ key: a, value: '-1' }], success: [{ op: 'put', key: b, value: '10' }] };
    await together(
      cluster,
      [transfer(a, b), reset, transfer(a, b), reset].map((body) => [
        { ...body, failure: [{ op: 'incr', key: b, by: 100 }] },
        { node: 'n2' },
      ]),
    );
    await cluster.scheduler.runFor(500);
    expect([replica.lastIndex, cluster.shard(1).txns.bytes]).toEqual([lastIndex + 1, 0]);
    for (const id of LOST) cluster.kill(id);
    await cluster.scheduler.runFor(5_000);
    expect(unwrap(await request(cluster, { lost: LOST })).transactions).toEqual([]);
    expect((await recover(cluster)).transactions).toEqual([]);
    expect([await cluster.value('n1', a), await cluster.value('n1', b)]).toEqual(['-2', '111']);
  });

  it('names only those members of a shared commit that have lost a write', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
    const pairs = [2, 3, 2].map((shard, i) => [keyOn(cluster, 1, `a${i}`), keyOn(cluster, shard, 'b')] as const);
    await cutOff(cluster, 2);
    await together(
      cluster,
      pairs.map((pair) => [transfer(...pair), { node: 'n2' }]),
    );
    await cluster.scheduler.runFor(500);
    const { transactions } = await recover(cluster);
    expect(transactions.map(({ keys }) => keys.map(({ key }) => key))).toEqual([pairs[0], pairs[2]]);
  });

  it('keeps the evidence on an intact shard beyond the retention of its history', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster({ nodes: 5 });
    cluster.watch.retentionMs = 15_000;
    const [broken, intact] = [1, 2].map((shard) => cluster.node('n1').maps.membersOf(shard));
    const [survivor, ...lost] = broken!.toSorted((a, b) => Number(intact!.includes(b)) - Number(intact!.includes(a)));
    const keys = [keyOn(cluster, 1, 'a'), keyOn(cluster, 2, 'b')] as const;
    await cutOff(cluster, 1, survivor);
    expect((await run(cluster, transfer(...keys), { node: lost[0]! })).status).toBe(200);
    await cluster.scheduler.runFor(1_000);
    for (const id of lost) cluster.kill(id);
    await cluster.scheduler.runFor(30_000);
    const { groups, transactions } = await recover(cluster, lost, survivor);
    expect(groups.slice(1).map(({ state }) => state)).toEqual(['forced', 'intact']);
    expect(transactions).toMatchObject([{ keys: keys.map((key) => ({ key })) }]);
  });

  it('finds the evidence on a shard that has retired since', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    const keys = [keyOn(cluster, 1, 'a'), keyOn(cluster, 2, 'b')] as const;
    await cutOff(cluster, 1);
    await run(cluster, transfer(...keys), { node: 'n2' });
    unwrap(await cluster.settle(cluster.node('n2').admin.reshard({ shards: 1, dry_run: false }, 8_000)));
    await cluster.untilPlanEnds();
    await cluster.until(() => cluster.node('n1').maps.retired.includes(2), 's2 to retire');
    expect((await recover(cluster)).transactions).toMatchObject([{ keys: keys.map((key) => ({ key })) }]);
  });

  it('says so if keys have migrated from entries that no survivor has', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
    const keys = [keyOn(cluster, 1, 'a'), keyOn(cluster, 2, 'b')] as const;
    for (const shard of [1, 2]) await cutOff(cluster, shard);
    await run(cluster, transfer(...keys), { node: 'n2' });
    await moveKey(cluster, keys[0], 3);
    expect((await recover(cluster)).transactions_complete).toBe(false);
    expect([await cluster.value('n1', keys[0]), await cluster.value('n1', keys[1])]).toEqual(['-1', null]);
  });

  it('says so if a survivor lags by more than the history reaches back', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster();
    cluster.watch.retentionMs = 5_000;
    await cutOff(cluster, 1);
    await run(cluster, transfer(keyOn(cluster, 1, 'a'), keyOn(cluster, 2, 'b')), { node: 'n2' });
    await cluster.scheduler.runFor(70_000);
    await cluster.put('n2', keyOf(cluster, 2), 'new');
    await cluster.scheduler.runFor(300);
    expect(await recover(cluster)).toMatchObject({ transactions: [], transactions_complete: false });
  });

  it('suspends the controller after an interruption, and finishes on the next run', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster();
    for (const id of LOST) cluster.kill(id);
    const { confirm } = unwrap(await request(cluster, { lost: LOST }));
    void cluster.node('n1').admin.recover({ lost: LOST, confirm: confirm! }, 30_000);
    await cluster.until(() => isRecovering(mapOf(cluster)), 'the opening map');
    await restart(cluster, 'n1');
    for (const id of LOST) await cluster.start(id);
    await cluster.scheduler.runFor(5_000);
    for (const id of LOST) expect(errorOf(await cluster.put(id, 'key', 'v')).detail).toContain('was replaced');
    const { admin } = cluster.node('n1');
    expect(errorOf(await cluster.settle(admin.changeSettings({ auto_replace: true }, 5_000))).code).toBe('conflict');
    expect(unwrap(await cluster.settle(admin.cluster({}, 5_000))).health).toContain('run it again');
    await recover(cluster);
    expect(await cluster.value('n1', 'key-1')).toBe('v');
  });

  it('returns to three replicas on nodes with new ids', { tags: 'slow' }, async () => {
    const cluster = await populatedCluster();
    await recover(cluster);
    for (const id of ['n4', 'n5']) await cluster.join(id, ['n1']);
    await cluster.until(() => mapOf(cluster).nodes.length === 5, 'the new nodes');
    for (const id of LOST) unwrap(await cluster.settle(cluster.node('n1').admin.removeNode({ id }, 5_000)));
    await cluster.until(
      () => mapOf(cluster).gone.length === 2 && rebuildsOf(mapOf(cluster)).length === 0,
      'the drains',
    );
    await cluster.until(() => mapOf(cluster).shards.every(({ members }) => members.length === 3), 'three replicas');
    await expectRestored(cluster, 'n4', 'n5');
  });
});

describe('a lost node that returns', { tags: 'slow' }, () => {
  async function expectFenced(cluster: SimCluster, ids: readonly string[]): Promise<void> {
    await cluster.scheduler.runFor(5_000);
    for (const id of ids) {
      const detail = expect.stringContaining(`${id} was replaced`);
      expect(causesOf(cluster, id)).toEqual(detail);
      const stale = { ...get('key-1'), consistency: 'stale' } as const;
      for (const each of [stale, put('key-1', 'lost')])
        expect(errorOf(await cluster.execute(id, each)).detail).toEqual(detail);
      expect(errorOf(await watch(cluster, null, id)).detail).toEqual(detail);
    }
  }

  it('remembers its rejection, and passes it on to one that has met no survivor', async () => {
    const cluster = await populatedCluster();
    await recover(cluster);
    await cluster.start('n2');
    await expectFenced(cluster, ['n2']);
    for (const id of ['n1', 'n2']) cluster.kill(id, 'power-cut');
    for (const id of LOST) await cluster.start(id);
    await expectFenced(cluster, LOST);
    cluster.kill('n2');
    await restart(cluster, 'n3');
    await expectFenced(cluster, ['n3']);

    await cluster.start('n1');
    cluster.kill('n3');
    for (const id of LOST) cluster.wipe(id, 'everything');
    for (const id of LOST) await cluster.start(id);
    await expectRestored(cluster, ...LOST);
  });

  it('is stopped by a survivor that has restarted without a map', async () => {
    const cluster = await populatedCluster({ nodes: 4, replicas: 4 });
    await recover(cluster, LOST);
    expect(cluster.node('n4').host.has(0)).toBe(false);
    cluster.kill('n1');
    await restart(cluster, 'n4');
    for (const id of LOST) await cluster.start(id);
    await expectFenced(cluster, LOST);
  });

  it('ends its watches and stops the others as soon as one of them reaches a survivor', async () => {
    const cluster = await populatedCluster();
    await recover(cluster);
    cluster.isolate('n1');
    for (const id of LOST) await cluster.start(id);
    await cluster.until(() => LOST.every((id) => causesOf(cluster, id) === ''), 'the old cluster to serve');
    unwrap(await watch(cluster, null, 'n3'));
    cluster.heal();
    cluster.isolate('n1', ['n3']);
    await expectFenced(cluster, LOST);
    expect(cluster.node('n3').watches.watcherCount).toBe(0);
  });
});
