/** Requests, sessions, transactions, watches and backups at each stage of a split. */
import { afterEach, describe, expect, it } from 'vitest';
import { collectBackup } from '../../support/collect-backup.ts';
import { put, type SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { dropMessages } from '../../support/transport/raft-frames.ts';
import { call, followerOf } from '../routing/http-calls.ts';
import { afterFirst, expectNoLeftovers, keyOn, onApply, run, send, transfer } from '../txn/helpers.ts';
import { populatedCluster, verify } from '../verify/verify-helpers.ts';
import { TestWatch } from '../watch/test-watch.ts';
import { oneShard, stallSplit, startSplit } from './stalled-split.ts';

let cluster: SimCluster;
afterEach(() => {
  expect(cluster.errors).toEqual([]);
});

async function backedUpValues(): Promise<string[]> {
  const { http, random, scheduler } = cluster;
  const client = http.client({ endpoints: ['http://n1:80'], timeoutMs: 8_000, direct: false, random });
  const { records } = await cluster.settle(collectBackup(scheduler, { client }));
  return ['a', 'b'].map((key) => `${records.get(key)?.value}`);
}

it('fails no request and delays none by more than a cutover', async () => {
  cluster = await oneShard(4);
  // Right after the start, not all pairs of nodes are connected.
  await cluster.scheduler.runFor(1_000);
  const kinds = new Set<string>();
  onApply(({ kind }) => kinds.add(kind));
  let isRunning = true;
  const write = async (node: string): Promise<void> => {
    while (isRunning) {
      expect(await cluster.send(node, put('a', node), { timeoutMs: 50 })).toMatchObject({ kind: 'stored' });
    }
  };
  const writers = Promise.all([...cluster.machines.keys()].map(write));
  await startSplit(cluster);
  await cluster.until(() => kinds.has('release'), 'the source to release the slots');
  isRunning = false;
  await cluster.settle(writers);
  await cluster.untilPlanEnds();
  const plan = cluster.controller().latestPlan()!.id;
  expect(await verify(cluster, 'n1', { plan })).toMatchObject({ result: 'clean' });
});

describe.each(['planned', 'forking', 'importing', 'serving'] as const)(
  'while a split stays %s',
  { tags: 'slow' },
  (stage) => {
    it('every node serves keys, lists and transactions, and a backup is complete', async () => {
      cluster = await oneShard(4);
      await stallSplit(cluster, stage);
      for (const node of cluster.machines.keys()) {
        expect((await run(cluster, transfer('a', 'b'), { node, timeout: '1s' })).status).toBe(200);
        expect(await cluster.value(node, 'a')).toBe(`-${node[1]}`);
        expect((await call(cluster, node, 'GET /v1/kv')).json().items).toHaveLength(2);
      }
      expect(await backedUpValues()).toEqual(['-4', '4']);
      expect(cluster.node('n1').maps.shard(2)!.slots).toEqual([]);
    });

    it.each(['key=a', 'prefix=a'])('watches with %s start, resume and follow into the new shard', async (query) => {
      cluster = await oneShard(4);
      const bookmark = await TestWatch.bookmark(cluster, query);
      const early = await TestWatch.open(cluster, 'n4', query);
      await cluster.put('n1', 'a', '1');
      const resume = await stallSplit(cluster, stage);
      const watches = [
        early,
        await TestWatch.open(cluster, 'n2', bookmark),
        await TestWatch.open(cluster, 'n3', `${query}&initial=true`),
      ];
      // Longer than a watch tolerates an unavailable shard.
      await cluster.scheduler.runFor(16_000);
      await cluster.put('n1', 'a', '2');
      // As in any move, a watch of one key follows it at `release`, which needs the controller.
      if (stage !== 'serving' || query !== 'key=a') for (const watch of watches) await watch.read(2);
      resume();
      await cluster.untilPlanEnds();
      await cluster.put('n1', 'a', '3');
      watches.push(await TestWatch.open(cluster, 'n1', bookmark));
      for (const watch of watches) expect(await watch.read(3)).toEqual(['a=1', 'a=2', 'a=3']);
      expect(cluster.shard(2).servedTotals().keys).toBe(1);
    });
  },
);

it.each(['planned', 'importing'] as const)(
  'keeps a watch open when a %s split is cancelled',
  { tags: 'slow' },
  async (stage) => {
    cluster = await oneShard();
    await stallSplit(cluster, stage);
    const watch = await TestWatch.open(cluster, 'n2', 'prefix=a');
    const { cursor } = watch;
    const { id } = cluster.controller().runningPlan()!;
    unwrap(await cluster.settle(cluster.node('n1').admin.cancelPlan({ id }, 8_000)));
    await cluster.until(() => cluster.nodes.every(({ maps }) => maps.retired.includes(2)), 's2 to retire');
    await cluster.put('n1', 'a', '1');
    expect(await watch.read(1)).toEqual(['a=1']);
    expect(await (await TestWatch.open(cluster, 'n3', `prefix=a&cursor=${cursor}`)).read(1)).toEqual(['a=1']);
  },
);

it('does not back up the frozen copy when the new shard has taken writes and lost its leader', {
  tags: 'slow',
}, async () => {
  cluster = await oneShard();
  await stallSplit(cluster, 'serving');
  await cluster.put('n1', 'a', '1');
  cluster.network.filterRaft((frame) => dropMessages(frame, 2, () => true));
  await expect(backedUpValues()).rejects.toThrow('cannot start the backup');
});

it('redirects requests without the controller after the source leader dies at the install', {
  tags: 'slow',
}, async () => {
  cluster = await oneShard(4);
  const leader = cluster.leaderOf(1)!;
  onApply(({ kind }) => kind === 'install' && cluster.isolate(leader));
  await stallSplit(cluster, 'serving');
  for (const node of cluster.machines.keys()) if (node !== leader) expect(await cluster.value(node, 'a')).toBe('0');
});

it('keeps a replica that has missed the split from serving a session that wrote to the new shard', {
  tags: 'slow',
}, async () => {
  cluster = await oneShard();
  const [leader, follower] = [cluster.leaderOf(1)!, followerOf(cluster, 1)];
  const before = await call(cluster, follower, 'GET /v1/kv/a');
  afterFirst(cluster, 'begin_export', () => cluster.isolate(follower));
  await startSplit(cluster);
  await cluster.until(() => cluster.node(leader).maps.shard(2)?.slots.length === 1, 'the new owner');
  const after = await call(cluster, leader, 'PUT /v1/kv/a', '1');
  const read = ({ token }: typeof before) =>
    call(cluster, follower, 'GET /v1/kv/a?consistency=session&timeout=1s', '', { 'X-Quorate-Session': token });
  expect((await read(before)).text).toBe('0');
  expect((await read(after)).status).toBe(503);
});

it('is not starved by transactions that always hold a lock', { tags: 'slow' }, async () => {
  cluster = await populatedCluster();
  const pairs = [...'cdefghijklmnopqr'].map((name) => [keyOn(cluster, 1, name), keyOn(cluster, 2, name)] as const);
  const results: string[] = [];
  onApply(({ kind }, result) => kind === 'freeze' && results.push(result.kind));
  let isRunning = true;
  const clients = pairs.map(async ([from, to]) => {
    let count = 0;
    for (; isRunning; count++) expect((await send(cluster, transfer(from, to))).status).toBe(200);
    return count;
  });
  await cluster.scheduler.runFor(100);
  unwrap(await cluster.settle(cluster.node('n1').admin.reshard({ shards: 4, dry_run: false }, 8_000)));
  await cluster.until(() => cluster.controller().receipts('p1').length === 2, 'both splits', 2_000);
  isRunning = false;
  const counts = await cluster.settle(Promise.all(clients));
  expect(new Set(results)).toEqual(new Set(['frozen']));
  for (const [i, [from, to]] of pairs.entries()) {
    expect([await cluster.value('n2', from), await cluster.value('n2', to)]).toEqual([`-${counts[i]}`, `${counts[i]}`]);
  }
  await expectNoLeftovers(cluster);
});
