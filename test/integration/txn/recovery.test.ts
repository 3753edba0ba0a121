/** Transactions whose coordinator, participant or messages are lost at a chosen step. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { propose } from '../../../src/kv/cluster/rpc/waiting.ts';
import { RemoteShards } from '../../../src/kv/data/txn/txn-rpc.ts';
import { encodeCommand } from '../../../src/kv/storage/store/index.ts';
import { errorOf, get, put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { differences, verify } from '../verify/verify-helpers.ts';
import {
  afterFirst,
  expectNoLeftovers,
  keyOn,
  onApply,
  run,
  SOLO_STEPS,
  send,
  startMove,
  transfer,
  useSoloCommits,
} from './helpers.ts';

const HOME = 1;
const OTHER = 2;

let cluster: SimCluster;
let a: string;
let b: string;
/** Leads neither shard. */
let node: string;

beforeEach(async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  [a, b] = [keyOn(cluster, HOME, 'a'), keyOn(cluster, OTHER, 'b')];
  node = ['n1', 'n2', 'n3'].find((id) => id !== cluster.leaderOf(HOME) && id !== cluster.leaderOf(OTHER))!;
  for (const key of [a, b]) await cluster.put(node, `{${key}}`, 'v', { ttlMs: 1 });
});

afterEach(() => void vi.restoreAllMocks());

/** Loses these commands between shards until the returned function is called. */
function drop(...kinds: string[]): () => void {
  const original = RemoteShards.prototype.send;
  const spy = vi.spyOn(RemoteShards.prototype, 'send').mockImplementation(async function (this: RemoteShards, ...args) {
    return kinds.includes(args[1].kind) ? { kind: 'blocked', cause: 'unreachable' } : original.apply(this, args);
  });
  return () => spy.mockRestore();
}

/** Commits a transfer of which the participant does not learn until the returned function is called. */
async function commitAtHomeOnly(): Promise<() => void> {
  const deliver = drop('txn_finish', 'txn_resolve');
  expect((await run(cluster, transfer(a, b))).status).toBe(200);
  return deliver;
}

const values = async () => [await cluster.value(node, a), await cluster.value(node, b)];

const httpGet = (path: string, headers = {}) =>
  cluster.http.send({ method: 'GET', url: `http://${node}:80${path}`, headers, timeoutMs: 9_000 });

const STEPS = [...SOLO_STEPS, 'txn_lock', 'txn_commit', 'txn_finish'] as const;

it.each(STEPS.flatMap((step) => [HOME, OTHER].map((shard) => [shard, step] as const)))(
  'applies once if the leader of s%i dies after %s',
  { tags: 'slow' },
  async (shard, step) => {
    if (SOLO_STEPS.includes(step)) useSoloCommits();
    afterFirst(cluster, step, () => cluster.kill(cluster.leaderOf(shard)!));
    const { results } = await run(cluster, transfer(a, b), { node, idempotencyKey: 't' });
    expect(results).toMatchObject([{ value: '-1' }, { value: '1' }]);
    await expectNoLeftovers(cluster);
    expect([await values(), cluster.nodes.length]).toEqual([['-1', '1'], 2]);
  },
);

it('aborts an attempt that has neither a coordinator nor any locks', { tags: 'slow' }, async () => {
  // Ordered locking can begin without keys. If the coordinator then dies, no participant asks for the outcome.
  const part = { compare: [], success: [], failure: [], idempotency: null, startedMs: 0 };
  const begin = encodeCommand({ kind: 'txn_begin', home: HOME, part }, 0);
  const outcome = await cluster.settle(propose(cluster.replica(cluster.leaderOf(HOME)!, HOME), begin));
  expect(outcome).toMatchObject({ result: { kind: 'begun', vote: null } });
  await expectNoLeftovers(cluster);
});

it('applies concurrent duplicates once', { tags: 'slow' }, async () => {
  const replies = await cluster.settle(
    Promise.all(['n1', 'n2', 'n3'].map((id) => send(cluster, transfer(a, b), { node: id, idempotencyKey: 't' }))),
  );
  expect(replies).toEqual(Array(3).fill(replies[0]));
  expect(await values()).toEqual(['-1', '1']);
});

it.each(['shared', 'solo'])(
  'responds 504 if the outcome of a %s commit is unknown, and does not abort the participant',
  async (kind) => {
    if (kind === 'solo') useSoloCommits();
    const leader = cluster.leaderOf(HOME)!;
    const replica = cluster.replica(leader, HOME);
    const original = replica.propose.bind(replica);
    vi.spyOn(replica, 'propose').mockImplementation((data, waiter) =>
      original(data, {
        ...waiter,
        applied: (result, index) =>
          ['resolved', 'decided'].includes((result as { kind: string }).kind)
            ? waiter.unknown()
            : waiter.applied(result, index),
      }),
    );
    expect((await run(cluster, transfer(a, b), { node })).status).toBe(504);
    expect(await values()).toEqual(['-1', '1']);
  },
);

it('responds 503 and leaves other keys usable while a participant is down', { tags: 'slow' }, async () => {
  cluster = await SimCluster.healthy({ nodes: 6, shards: 2 });
  const { maps } = cluster.node('n1');
  node = maps.membersOf(HOME)[0]!;
  for (const id of maps.membersOf(OTHER)) cluster.kill(id);
  const reply = send(cluster, transfer(a, b), { node });
  await cluster.scheduler.runFor(3_000);
  expect((await cluster.execute(node, get(a), { timeoutMs: 100 })).kind).toBe('missing');
  expect(await cluster.settle(reply)).toMatchObject({ status: 503, shard: 's2' });
});

it.each(['absent', 'due'])('makes requests wait for a participant whose key is %s', { tags: 'slow' }, async (state) => {
  if (state === 'due') await cluster.put(node, b, 'old', { ttlMs: 300 });
  const deliver = drop('txn_finish', 'txn_resolve');
  await run(cluster, { success: [a, b].map((key) => ({ op: 'put', key, value: 'new' })) });
  expect(await cluster.value(node, a)).toBe('new');
  const locked = { code: 'unavailable', detail: expect.stringContaining('locked by a transaction') };
  for (const request of [get(b), put(b, 'other')]) {
    expect(errorOf(await cluster.execute(node, request, { timeoutMs: 2_000 }))).toMatchObject(locked);
  }
  const list = async (query: string) => JSON.parse(String((await cluster.settle(httpGet(`/v1/kv?${query}`))).body));
  const page = await list('');
  expect(page.items).toMatchObject([{ key: a }]);
  expect(await list(`timeout=2s&cursor=${page.cursor}`)).toMatchObject(locked);
  const stale = await cluster.settle(httpGet(`/v1/kv/${b}?consistency=stale`));
  expect(stale.status).toBe(state === 'due' ? 200 : 404);
  deliver();
  expect(await cluster.value(node, b)).toBe('new');
});

it.each(['txn_lock', 'txn_finish'])(
  'shows a session its own write on a follower that lacks %s',
  { tags: 'slow' },
  async (step) => {
    if (step === 'txn_lock') vi.spyOn(cluster.replica(node, OTHER), 'step').mockImplementation(() => {});
    drop('txn_finish');
    const body = Buffer.from(JSON.stringify(transfer(a, b)));
    const { headers } = await cluster.settle(
      cluster.http.send({ method: 'POST', url: `http://${node}:80/v1/txn`, headers: {}, body, timeoutMs: 9_000 }),
    );
    await cluster.scheduler.runFor(200);
    const read = httpGet(`/v1/kv/${b}?consistency=session`, { 'x-quorate-session': headers['x-quorate-session'] });
    expect(String((await cluster.settle(read)).body)).toBe('1');
  },
);

it('keeps the decision through an hour and a restart of all nodes', { tags: 'slow' }, async () => {
  const deliver = await commitAtHomeOnly();
  for (const machine of cluster.machines.values()) {
    cluster.kill(machine.id);
    machine.wallOffsetMs = 3_600_000;
  }
  for (const id of cluster.machines.keys()) await cluster.start(id);
  await cluster.scheduler.runFor(10_000);
  await cluster.put(node, `{${a}}`, 'advances the clock');
  const verified = await verify(cluster);
  expect([verified.state, differences(verified)]).toEqual(['done', []]);
  deliver();
  expect(await values()).toEqual(['-1', '1']);
  await expectNoLeftovers(cluster);
});

it('finishes on nearly full disks, but starts nothing that adds data', { tags: 'slow' }, async () => {
  const deliver = await commitAtHomeOnly();
  for (const { disk } of cluster.machines.values()) disk.nearlyFull = true;
  await cluster.scheduler.runFor(2_000);
  deliver();
  expect(await values()).toEqual(['-1', '1']);
  expect(await run(cluster, transfer(a, b), { timeout: '1s' })).toMatchObject({
    status: 503,
    detail: expect.stringContaining('disk'),
  });
  expect((await run(cluster, { success: [a, b].map((key) => ({ op: 'delete', key })) })).status).toBe(200);
  await expectNoLeftovers(cluster);
});

it('defers the move of a locked slot for as long as necessary', { tags: 'slow' }, async () => {
  const deliver = await commitAtHomeOnly();
  let busyRound = 0;
  onApply((command, result) => {
    if (command.kind === 'freeze' && result.kind === 'busy') busyRound = command.round;
  });
  await startMove(cluster, b, HOME);
  await cluster.until(() => busyRound > 6, 'more busy rounds than a cutover may fail');
  deliver();
  await cluster.untilPlanEnds();
  expect(await cluster.execute(node, get(b))).toMatchObject({ shard: 's1', value: Buffer.from('1') });
});

it.each([
  ['commit', '1'],
  ['abort', 'text'],
])('retires a home shard without losing its %s', { tags: 'slow' }, async (outcome, expected) => {
  [a, b] = [keyOn(cluster, 2, 'a'), keyOn(cluster, 1, 'b')];
  if (outcome === 'abort') await cluster.put(node, b, 'text');
  const deliver = drop('txn_finish', 'txn_resolve');
  await run(cluster, transfer(a, b));
  unwrap(await cluster.settle(cluster.node(node).admin.reshard({ shards: 1, dry_run: false }, 8_000)));
  if (outcome === 'commit') {
    await cluster.scheduler.runFor(20_000);
    expect(cluster.node(node).maps.retired).toEqual([]);
    deliver();
  }
  await cluster.untilPlanEnds();
  expect([await cluster.value(node, b), cluster.node(node).maps.retired]).toEqual([expected, [2]]);
});

it('does not report a rejection while an earlier attempt may still commit', { tags: 'slow' }, async () => {
  await cluster.put(node, b, 'text');
  const { coordinator } = cluster.node(cluster.leaderOf(HOME)!).transactions;
  vi.spyOn(coordinator, 'execute').mockImplementationOnce((_home, _txn, waiter) => waiter.unknown());
  expect((await run(cluster, transfer(a, b), { node, idempotencyKey: 't' })).status).toBe(504);
});
