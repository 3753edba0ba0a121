/** Transactions that share a commit, in simulated time. Each keeps its own outcome, whatever happens to the others. */
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { DiskSpaceGuard } from '../../../src/kv/cluster/capacity/disk-space-guard.ts';
import { LockQueue } from '../../../src/kv/cluster/executor/lock-queue.ts';
import { RemoteShards } from '../../../src/kv/data/txn/txn-rpc.ts';
import { type KvCommand, txnName } from '../../../src/kv/storage/store/index.ts';
import { errorOf, put, SimCluster } from '../../support/sim-cluster.ts';
import { call } from '../routing/http-calls.ts';
import { sleep } from '../snapshot/helpers.ts';
import { expectNoLeftovers, keyOn, onApply, run, send, together, transfer, useSoloCommits } from './helpers.ts';

let cluster: SimCluster;
/** Keys of s1, s2 and s3, in byte order. */
let [a, b, c] = ['', '', ''];
/** The number of members that each shared commit has decided. */
const commits = new Map<string, number>();

beforeEach(async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
  [a, b, c] = [keyOn(cluster, 1, 'a'), keyOn(cluster, 2, 'b'), keyOn(cluster, 3, 'c')];
  for (const key of [a, b, c]) await cluster.put('n1', key, '0', { idempotencyKey: 'first' });
  commits.clear();
  onApply((command) => {
    if (command.kind === 'txn_commit') commits.set(txnName(command.id), command.parts.filter(Boolean).length);
  });
});

afterEach(() => void vi.restoreAllMocks());

const values = async () => [await cluster.value('n1', a), await cluster.value('n1', b), await cluster.value('n1', c)];
const statuses = (replies: readonly { status: number }[]) => replies.map(({ status }) => status);
const times = <T>(length: number, make: (i: number) => T): T[] => Array.from({ length }, (_, i) => make(i));
const deliver = RemoteShards.prototype.send;

/** Delays each call between shards by the returned time. */
function delayCalls(delayMs: (shard: number, command: KvCommand) => number): void {
  vi.spyOn(RemoteShards.prototype, 'send').mockImplementation(async function (this: RemoteShards, ...args) {
    await sleep(cluster, delayMs(args[0], args[1]));
    return deliver.apply(this, args);
  });
}

/** Commits an increment of the key, which then stays locked. */
async function holdLock(key: string): Promise<void> {
  let holder: string | undefined;
  delayCalls((_, command) => {
    const name = 'id' in command && typeof command.id === 'object' ? txnName(command.id) : '';
    holder ??= name;
    return name === holder && ['txn_finish', 'txn_resolve'].includes(command.kind) ? 600_000 : 0;
  });
  expect((await run(cluster, transfer(keyOn(cluster, key === c ? 2 : 3, '0'), key))).status).toBe(200);
}

describe('a shared commit', () => {
  it('gives the writers of one key their own results and revisions', async () => {
    const replies = await together(
      cluster,
      times(20, () => [transfer(a, b)]),
    );
    expect([...commits.values()]).toEqual([20]);
    expect(replies.map(({ results }) => results.map(({ value }) => value))).toEqual(
      times(20, (i) => [`${-i - 1}`, `${i + 1}`]),
    );
    expect(new Set(replies.flatMap(({ results }) => results.map(({ revision }) => revision))).size).toBe(20);
    expect(await values()).toEqual(['-20', '20', '0']);
  });

  it('takes the puts of one lease that have idempotency keys', async () => {
    const lease = (await call(cluster, 'n1', `POST /v1/leases?near=${b}`, { ttl: '60s' })).json().id;
    const ops = times(20, (i) => ({ op: 'put', key: `{${a}}${i}`, value: 'v', lease, idempotency_key: `t${i}` }));
    const { results } = (await call(cluster, 'n1', 'POST /v1/batch', { ops })).json();
    expect([statuses(results), [...commits.values()]]).toEqual([times(20, () => 201), [20]]);
  });

  it('passes on a value that a later member reads', async () => {
    const write = { success: [a, b].map((key) => ({ op: 'put', key, value: '41' })) };
    const [, { results } = {}] = await together(cluster, [[write], [transfer(a, b)]]);
    expect([results, [...commits.values()]]).toMatchObject([[{ value: '40' }, { value: '42' }], [2]]);
  });

  it('passes on a value that is long only if a member reads it', async () => {
    const value = 'v'.repeat(5_000);
    const logged = new Set<string>();
    onApply((command) => {
      for (const part of command.kind === 'txn_commit' ? command.parts : [])
        for (const op of part?.success ?? []) if (op.kind === 'put' && op.value.length > 0) logged.add(String(op.key));
    });
    const write = { success: [a, b, c].map((key) => ({ op: 'put', key, value })) };
    const read = {
      success: [
        { op: 'delete', key: a },
        { op: 'get', key: b },
      ],
    };
    const [, { results } = {}] = await together(cluster, [[write], [read]]);
    expect([results?.[1], [...logged], await values()]).toMatchObject([{ value }, [a, b], [null, value, value]]);
  });

  it('applies a request and its retry once', async () => {
    const body = { compare: [{ key: b, value: '0' }], ...transfer(a, b) };
    const [first, retry, other] = await together(
      cluster,
      [body, body, transfer(a, c)].map((each) => [each, { idempotencyKey: 't' }]),
    );
    expect([...commits.values()]).toEqual([3]);
    expect([retry!.succeeded, retry!.results, other!.status]).toEqual([true, first!.results, 409]);
    expect(await values()).toEqual(['-1', '1', '0']);
  });

  it('commits the others if a member fails', async () => {
    const [text, large] = [keyOn(cluster, 3, 'text'), keyOn(cluster, 2, 'large')];
    await cluster.put('n1', text, 'text');
    await cluster.put('n1', large, 'v'.repeat(70_000));
    const faulty = [
      { op: 'incr', key: text },
      { op: 'get', key: large },
      { op: 'put', key: c, value: 'v', lease: 'ended' },
    ];
    const bodies = [[], ...faulty, []].map((op) => ({ success: [transfer(a, b).success, op].flat() }));
    const replies = await together(
      cluster,
      bodies.map((body, i) => [body, { idempotencyKey: `t${i}` }]),
    );
    expect([statuses(replies), [...commits.values()]]).toEqual([[200, 409, 413, 404, 200], [5]]);
    expect(await values()).toEqual(['-2', '2', '0']);
  });

  it.each([850, 1_200])('leaves out a member whose time is up when the votes arrive after %i ms', async (delayMs) => {
    delayCalls((_, { kind }) => (kind === 'txn_lock' ? delayMs : 0));
    const replies = await together(cluster, [[transfer(a, b)], [transfer(a, b), { timeout: '1s' }]]);
    expect(statuses(replies)).toEqual([200, 503]);
    expect(await values()).toEqual(['-1', '1', '0']);
  });

  it.each(['8s', '200ms'])('does not make a member with %s wait for a shard that it does not need', async (timeout) => {
    delayCalls((shard, { kind }) => (shard === 3 && kind === 'txn_lock' ? 1_500 : 0));
    for (const limitMs of [400, 100]) {
      const replies = await together(cluster, [[transfer(a, c)], [transfer(a, b), { timeout }]]);
      expect(statuses(replies)).toEqual([200, 200]);
      expect(replies[1]!.endedMs).toBeLessThan(limitMs);
    }
    expect(await values()).toEqual(['-4', '2', '2']);
    await expectNoLeftovers(cluster);
  });

  it.each([1, 2])('commits the members that add no data to the full shard s%i', async (full) => {
    for (const method of ['mayAppend', 'acceptsWrites'] as const)
      vi.spyOn(DiskSpaceGuard.prototype, method).mockImplementation((shard) => shard !== full);
    const frees = { success: [a, b].map((key, i) => ({ op: i + 1 === full ? 'delete' : 'incr', key })) };
    expect(statuses(await together(cluster, [[transfer(a, b)], [frees]]))).toEqual([503, 200]);
    expect(await values()).toEqual(full === 1 ? [null, '1', '0'] : ['1', null, '0']);
  });

  it('is bounded, and leaves wide and large members to solo commits', async () => {
    const large = keyOn(cluster, 2, 'large');
    const value = 'v'.repeat(300_000);
    await cluster.put('n1', large, value);
    const extras = [
      times(100, (i) => ({ op: 'delete', key: `wide${i}` })),
      [{ op: 'put', key: c, value }],
      [{ op: 'get', key: large }],
    ];
    for (const ops of extras)
      expect((await run(cluster, { success: [...transfer(a, b).success, ...ops] })).status).toBe(200);
    expect(commits.size).toBe(0);
    const heavy = { success: [...transfer(a, b).success, { op: 'put', key: c, value: value.slice(100_000) }] };
    expect(
      statuses(
        await together(
          cluster,
          times(8, () => [heavy]),
        ),
      ),
    ).toEqual(times(8, () => 200));
    expect(Math.max(...commits.values())).toBe(5);
  });

  it('does not commit after a participant was told that it has aborted', async () => {
    const leader = cluster.leaderOf(1)!;
    let delays = 1;
    delayCalls((shard, { kind }) => (shard === 3 && kind === 'txn_lock' && delays-- > 0 ? 4_000 : 0));
    const reply = send(cluster, { success: [a, b, c].map((key) => ({ op: 'incr', key })) });
    await cluster.until(() => cluster.shard(2).txns.locks.size === 1, 'the lock');
    await cluster.scheduler.runFor(900);
    cluster.replica(leader, 1).transferLeader(leader === 'n1' ? 'n2' : 'n1');
    await cluster.until(() => cluster.shard(2).txns.locks.size === 0, 'the abort', 2_000);
    cluster.replica(cluster.leaderOf(1)!, 1).transferLeader(leader);
    expect((await cluster.settle(reply)).status).toBe(200);
    expect(await values()).toEqual(['1', '1', '1']);
  });

  it('keeps its locks while it waits for another shard', async () => {
    delayCalls((shard, { kind }) => (shard === 3 && kind === 'txn_lock' ? 3_000 : 0));
    expect((await run(cluster, { success: [a, b, c].map((key) => ({ op: 'incr', key })) })).status).toBe(200);
    expect(await values()).toEqual(['1', '1', '1']);
  });
});

describe('contention', () => {
  it.each([1, 3])(
    'lets three homes take turns on %i busy keys, without deadlocks or futile attempts',
    async (count) => {
      const busy = [b, c, a].slice(0, count);
      let slowestMs = 0;
      const client = async (i: number): Promise<void> => {
        for (let round = 0; round < 15; round++) {
          const startMs = cluster.scheduler.nowMs;
          const success = [keyOn(cluster, (i % 3) + 1, `0-${i}-`), ...busy].map((key) => ({ op: 'incr', key }));
          expect((await send(cluster, { success })).status).toBe(200);
          slowestMs = Math.max(slowestMs, cluster.scheduler.nowMs - startMs);
        }
      };
      await cluster.settle(Promise.all(times(30, client)));
      expect(await cluster.value('n1', b)).toBe('450');
      expect(slowestMs).toBeLessThan(500);
      expect(commits.size).toBeLessThan(450 / 3);
      expect(
        cluster.nodes.reduce((sum, node) => sum + node.transactions.coordinator.attempts.parallel.locked, 0),
      ).toBeLessThan(60);
    },
  );

  it('wastes few attempts when conflicts are spread over many keys', async () => {
    const client = async (): Promise<void> => {
      for (let round = 0; round < 4; round++) {
        const keys = new Set(times(10, () => `key-${Math.floor(cluster.random.between(0, 500))}`));
        expect((await send(cluster, { success: [...keys].map((key) => ({ op: 'incr', key })) })).status).toBe(200);
      }
    };
    await cluster.settle(Promise.all(times(64, client)));
    const attempts = cluster.nodes.reduce((sum, node) => sum + node.transactions.coordinator.shared.members, 0);
    // Depending on the seed, this is 2.1 to 2.3. Finding the conflicts one by one takes 3.4 to 3.8.
    expect(attempts / (4 * 64)).toBeLessThan(2.6);
  });

  it('keeps sharing when every shard is 160 ms away', async () => {
    cluster = await SimCluster.healthy({ nodes: 3, shards: 4, raft: { electionTimeoutMs: 1_000, heartbeatMs: 100 } });
    cluster.network.setFaults({ delayMinMs: 80, delayMaxMs: 81 });
    const client = async (i: number): Promise<void> => {
      for (let round = 0; round < 4; round++) {
        const success = [`order/${i}/${round}`, `payment/${i}/${round}`, 'stock'].map((key) => ({ op: 'incr', key }));
        expect((await send(cluster, { success }, { node: `n${(i % 3) + 1}` })).status).toBe(200);
      }
    };
    await cluster.settle(Promise.all(times(30, client)));
  });

  it.each([100, 400, 1_300, 5_000])(
    'ends a wait for a lock as not applied with a timeout of %i ms',
    async (timeoutMs) => {
      await holdLock(b);
      const locked = { detail: expect.stringContaining('locked by a transaction') };
      for (const isSolo of [false, true]) {
        if (isSolo) useSoloCommits();
        for (const other of [a, keyOn(cluster, 2, 'x'), c])
          expect(await run(cluster, transfer(other, b), { timeout: `${timeoutMs}ms` })).toMatchObject({
            status: 503,
            ...locked,
          });
      }
      expect(errorOf(await cluster.execute('n1', put(b, 'v'), { timeoutMs }))).toMatchObject(locked);
    },
  );

  it('retries with a delay if the lock queue declines at once', async () => {
    const enter = vi.spyOn(LockQueue.prototype, 'enter');
    for (let i = 0; i < 100; i++) enter.mockImplementationOnce((request) => request.giveUp());
    const [reply] = await together(cluster, [[transfer(a, b)]]);
    expect(reply!.status).toBe(200);
    expect(reply!.endedMs).toBeGreaterThan(60);
  });

  it('does not delay the transactions on a busy key for a stuck key of the same shard', async () => {
    await holdLock(b);
    await cluster.scheduler.runFor(1_500);
    const stuck = send(cluster, transfer(a, b));
    const busy = keyOn(cluster, 2, 'busy');
    for (let round = 0; round < 20; round++) {
      const replies = times(6, (i) => send(cluster, transfer(keyOn(cluster, i % 2 ? 1 : 3, `0-${i}-`), busy)));
      expect(statuses(await cluster.settle(Promise.all(replies), 200))).toEqual(times(6, () => 200));
    }
    expect((await cluster.settle(stuck)).status).toBe(503);
  });
});

describe('a false comparison', () => {
  it('is reported without waiting for a lock, wherever the keys are', async () => {
    const { results } = await run(cluster, transfer(a, b));
    await run(cluster, transfer(a, b));
    await holdLock(b);
    const outdated = { key: b, revision: results[1]!.revision };
    const bodies = [
      ...[a, c, keyOn(cluster, 2, 'x')].map((other) => ({ compare: [outdated], ...transfer(other, b) })),
      ...[a, c].map((key) => ({
        compare: [{ key, exists: false }],
        ...transfer(key, b),
        failure: [{ op: 'get', key }],
      })),
    ];
    for (const [i, body] of bodies.entries()) {
      for (const options of [{}, { idempotencyKey: `t${i}` }]) {
        const [reply] = await together(cluster, [[body, options]]);
        expect(reply, `case ${i}`).toMatchObject({
          succeeded: false,
          results: 'failure' in body ? [{ status: 200 }] : [],
        });
        expect(reply!.endedMs).toBeLessThan(100);
      }
    }
  });

  it('is not inferred from a locked key that has yet to be written', async () => {
    const { results } = await run(cluster, transfer(a, b));
    await holdLock(b);
    const bodies = [
      { compare: [{ key: b, value: '2' }] },
      { compare: [{ key: b, revision: `${Number(results[1]!.revision) + 1}` }] },
      { compare: [{ key: b, revision: '1' }], failure: [{ op: 'get', key: b }] },
    ];
    for (const body of bodies)
      expect((await run(cluster, { ...body, ...transfer(a, c) }, { timeout: '1s' })).status).toBe(503);
  });

  it('stays false for a retry', async () => {
    const body = { compare: [{ key: b, value: '1' }], ...transfer(a, b) };
    expect((await run(cluster, body, { idempotencyKey: 't' })).succeeded).toBe(false);
    await cluster.put('n1', b, '1');
    expect((await run(cluster, body, { idempotencyKey: 't' })).succeeded).toBe(false);
  });

  it('does not hide the success of a concurrent attempt of the same request', async () => {
    let delays = 1;
    delayCalls((_, { kind }) => (kind === 'txn_lock' && delays-- > 0 ? 1_000 : 0));
    const attempt = () =>
      send(cluster, { compare: [{ key: b, value: '0' }], ...transfer(a, b) }, { idempotencyKey: 't' });
    const replies = await cluster.settle(Promise.all([attempt(), sleep(cluster, 300).then(attempt)]));
    expect(replies).toMatchObject([{ succeeded: true }, { succeeded: true }]);
    expect(await values()).toEqual(['-1', '1', '0']);
  });
});
