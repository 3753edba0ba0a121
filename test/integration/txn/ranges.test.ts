/** Comparisons of ranges over HTTP: what they mean on each path, and what a range lock keeps from happening. */
import { afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest';
import { RemoteShards } from '../../../src/kv/data/txn/txn-rpc.ts';
import { encodeFingerprint } from '../../../src/kv/server/http/keys/range-fingerprint.ts';
import { type KvCommand, KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import { slotOfKey } from '../../../src/shardctrl/index.ts';
import { put, SimCluster } from '../../support/sim-cluster.ts';
import { secureCluster } from '../auth/secure-cluster.ts';
import { list, request, sleep } from '../snapshot/helpers.ts';
import { expectNoLeftovers, keyOn, onApply, run, send, startMove, together } from './helpers.ts';

let cluster: SimCluster;
let count = 0;
/** The range of the current test. */
let prefix: string;

beforeAll(async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
});

beforeEach(() => {
  prefix = `r${count++}/`;
});

afterEach(async () => {
  vi.restoreAllMocks();
  await expectNoLeftovers(cluster);
});

const putOp = (key: string, fields = {}) => ({ op: 'put', key, value: 'v', ...fields });
const store = (...keys: string[]) => run(cluster, { success: keys.map((key) => putOp(key)) });
const remove = (key: string) => run(cluster, { success: [{ op: 'delete', key }] });
const tagOn = (shard: number) => `{${keyOn(cluster, shard, `t${count}-`)}}`;
const exists = async (key: string) => (await cluster.value('n1', key)) !== null;

async function page(query = '') {
  const found = await cluster.settle(list(cluster, `prefix=${encodeURIComponent(prefix)}&fingerprint=true&${query}`));
  return found as typeof found & { fingerprint: string };
}

/** Lets `hook` delay each call between shards, before and after it is delivered. */
function interceptCalls(hook: (when: 'before' | 'after', shard: number, command: KvCommand) => unknown): void {
  const deliver = RemoteShards.prototype.send;
  vi.spyOn(RemoteShards.prototype, 'send').mockImplementation(async function (this: RemoteShards, ...args) {
    await hook('before', args[0], args[1]);
    const result = await deliver.apply(this, args);
    await hook('after', args[0], args[1]);
    return result;
  });
}

describe.each([
  { name: 'in one entry', isTagged: true, shard: 1 },
  { name: 'in a hash tag of another shard', isTagged: true, shard: 2 },
  { name: 'on all shards', isTagged: false, shard: 2 },
  { name: 'in a read of a hash tag', isTagged: true, shard: 0 },
  { name: 'in a read of all shards', isTagged: false, shard: 0 },
])('a range $name', ({ isTagged, shard }) => {
  beforeEach(() => {
    if (isTagged) prefix = `r${tagOn(1)}/`;
  });

  async function holds(...compare: object[]): Promise<boolean> {
    const reply = await run(cluster, { compare, success: shard === 0 ? [] : [putOp(keyOn(cluster, shard, 'a'))] });
    expect(reply.status, reply.detail).toBe(200);
    return reply.succeeded;
  }

  const matches = ({ fingerprint }: { fingerprint: string }) => holds({ fingerprint });
  const fill = (length: number) =>
    store(...Array.from({ length }, (_, i) => `${prefix}k${String(i).padStart(3, '0')}`));

  it('is empty or not, within its bounds', async () => {
    await store(prefix.slice(0, -1), `${prefix.slice(0, -1)}0`);
    expect([await holds({ prefix, exists: false }), await holds({ prefix, exists: true })]).toEqual([true, false]);
    await store(`${prefix}m`);
    expect([await holds({ prefix, exists: false }), await holds({ prefix, exists: true })]).toEqual([false, true]);
    const [m, n] = [`${prefix}m`, `${prefix}n`];
    expect(await holds({ prefix, end: m, exists: false }, { start: m, end: n, exists: true })).toBe(true);
    expect(await holds({ prefix, start: n, exists: false }, { start: m, end: m, exists: false })).toBe(true);
    expect(await holds({ prefix: btoa(m), key_encoding: 'base64', exists: true }, { key: m, exists: false })).toBe(
      false,
    );
  });

  it.each([0, 5, 300])('has its fingerprint until one of %i keys is added, written or replaced', async (length) => {
    await fill(length);
    for (const change of [
      () => store(`${prefix}new`),
      () => store(`${prefix}new`),
      () => run(cluster, { success: [{ op: 'delete', key: `${prefix}new` }, putOp(`${prefix}other`)] }),
      () => remove(`${prefix}other`),
    ]) {
      const [listed, counted] = [await page('limit=1000'), await page('count_only=true')];
      expect([counted.fingerprint, await matches(listed)]).toEqual([listed.fingerprint, true]);
      await change();
      expect(await matches(listed)).toBe(false);
    }
  });

  it.each([false, true])('is covered by its pages without a gap or an overlap, with reverse=%s', async (reverse) => {
    await fill(4);
    const first = await page(`limit=2&reverse=${reverse}`);
    const second = await page(`limit=2&reverse=${reverse}&cursor=${first.cursor}`);
    await store(`${prefix}k001-between`);
    expect([await matches(first), await matches(second)]).toEqual([true, false]);
  });

  it('lacks keys that have expired, however many', async () => {
    await run(cluster, { success: Array.from({ length: 30 }, (_, i) => putOp(`${prefix}${i}`, { ttl: '1s' })) });
    const listed = await page();
    vi.spyOn(KvStateMachine.prototype, 'mayBeDue').mockReturnValue(false);
    expect(await matches(listed)).toBe(true);
    await cluster.settle(sleep(cluster, 1_100));
    await store(...[1, 2, 3].map((id) => keyOn(cluster, id, 'clock')));
    expect([await matches(listed), await holds({ prefix, exists: false })]).toEqual([false, true]);
  });

  it('can have large values', async () => {
    for (const name of ['a', 'b']) await cluster.put('n1', prefix + name, 'x'.repeat(100_000));
    expect(await matches(await page('keys_only=true'))).toBe(true);
  });

  it('shows a transaction that has committed and has yet to write into it', async () => {
    const key = isTagged ? `${prefix}k` : keyOn(cluster, 1, prefix);
    interceptCalls((when, _, { kind }) => when === 'before' && kind === 'txn_finish' && sleep(cluster, 300));
    await store(keyOn(cluster, 3, 'a'), key);
    expect(await holds({ prefix, exists: false })).toBe(false);
  });

  // The remaining tests write.
  if (shard === 0) return;

  it('lets only one of several transactions fill it', async () => {
    const create = (i: number) => ({
      compare: [{ prefix, exists: false }],
      success: [putOp(`${prefix}${i}`), putOp(keyOn(cluster, shard, `a${i}.`))],
    });
    const replies = await together(
      cluster,
      Array.from({ length: 8 }, (_, i) => [create(i)] as const),
    );
    expect(replies.map(({ status }) => status)).toEqual(Array(8).fill(200));
    expect(replies.filter(({ succeeded }) => succeeded)).toHaveLength(1);
    expect((await page()).items).toHaveLength(1);
  });

  it('gives a retry the first result', async () => {
    const txn = {
      compare: [{ prefix, exists: false }],
      success: [putOp(`${prefix}k`), putOp(keyOn(cluster, shard, 'a'))],
    };
    const first = await run(cluster, txn, { idempotencyKey: prefix });
    expect([first.succeeded, await run(cluster, txn, { idempotencyKey: prefix, node: 'n2' })]).toEqual([true, first]);
  });
});

describe('a range within a hash tag', () => {
  it('takes one entry of one shard', async () => {
    prefix = `${tagOn(2)}/`;
    const kinds = new Set<string>();
    onApply(({ kind }) => kind.startsWith('txn') && kinds.add(kind));
    await run(cluster, { compare: [{ prefix, exists: false }], success: [putOp(`${prefix}k`)] });
    expect([...kinds]).toEqual(['txn']);
  });

  it('shows the write of the entry before, which was not applied when its rows were read ahead', async () => {
    prefix = `${tagOn(2)}/`;
    const txn = (i: number) => ({ compare: [{ prefix, exists: false }], success: [putOp(`${prefix}${i}`)] });
    const replies = await together(cluster, [[txn(1)], [txn(2)]]);
    expect(replies.map(({ succeeded }) => succeeded)).toEqual([true, false]);
  });
});

describe('a range lock', () => {
  /** Starts a transaction on the empty range, which keeps its locks for 400 ms. Resolves once it has them all. */
  async function lockRange() {
    let votes = 0;
    interceptCalls(
      (when, _, { kind }) => when === 'after' && kind === 'txn_prepare' && ++votes <= 2 && sleep(cluster, 400),
    );
    const marker = keyOn(cluster, 1, `a${count}.`);
    const reply = send(cluster, { compare: [{ prefix, exists: false }], success: [putOp(marker)] });
    await cluster.until(() => votes === 2, 'the votes');
    return { reply, marker };
  }

  it.each([
    ['a single write', (key: string) => cluster.put('n2', key, 'v')],
    ['a transaction on one shard', (key: string) => store(key)],
    ['the home of a shared commit', (key: string) => store(key, keyOn(cluster, 3, 'z'))],
    ['a participant of a shared commit', (key: string) => store(keyOn(cluster, 3, 'a'), key)],
  ])('delays an insert by %s', async (_, insert) => {
    const { reply, marker } = await lockRange();
    const key = keyOn(cluster, 2, prefix);
    await insert(key);
    expect(cluster.shard(1).lookup(Buffer.from(marker)).kind).toBe('found');
    expect([(await cluster.settle(reply)).succeeded, await exists(key)]).toEqual([true, true]);
  });

  it('delays an append whose entry lies in it', async () => {
    const log = `${prefix}${tagOn(2)}`;
    prefix = `${log}/`;
    let isLocked = false;
    interceptCalls((when, _, { kind }) => {
      isLocked ||= when === 'after';
      return when === 'after' && kind === 'txn_prepare' && sleep(cluster, 400);
    });
    const marker = keyOn(cluster, 1, `a${count}.`);
    void send(cluster, { compare: [{ prefix, end: `${prefix}1`, exists: false }], success: [putOp(marker)] });
    await cluster.until(() => isLocked, 'the vote');
    const ops = [{ op: 'append', key: log, value: 'v' }];
    const body = Buffer.from(JSON.stringify({ ops }));
    await cluster.settle(
      cluster.http.send({ method: 'POST', url: 'http://n1:80/v1/batch', headers: {}, body, timeoutMs: 9_000 }),
    );
    expect([cluster.shard(1).lookup(Buffer.from(marker)).kind, await cluster.value('n1', log)]).toEqual(['found', '1']);
  });

  it('delays neither reads, nor writes elsewhere, nor another range lock', async () => {
    const { reply } = await lockRange();
    const startMs = cluster.scheduler.nowMs;
    await page();
    await cluster.settle(request(cluster, 'GET', `/v1/kv/${prefix}k`));
    await cluster.execute('n1', put(keyOn(cluster, 2, 'other'), 'v'));
    const compare = [{ prefix, exists: false }];
    for (const success of [[], [putOp(keyOn(cluster, 2, 'b'))]])
      expect((await run(cluster, { compare, success })).succeeded).toBe(true);
    expect(cluster.scheduler.nowMs - startMs).toBeLessThan(350);
    await cluster.settle(reply);
  });

  it('does not count a key that expires before the other locks are taken', async () => {
    await run(cluster, { success: [putOp(keyOn(cluster, 2, prefix), { ttl: '200ms' })] });
    let isLate = true;
    interceptCalls(async (when, shard, { kind }) => {
      if (when === 'before' && shard === 3 && kind === 'txn_prepare' && isLate) await sleep(cluster, 600);
      isLate &&= shard !== 3;
    });
    const reply = await run(cluster, { compare: [{ prefix, exists: true }], success: [putOp(keyOn(cluster, 1, 'a'))] });
    expect(reply).toMatchObject({ status: 200, succeeded: false });
  });

  it('does not add up votes from before and after several keys have expired', async () => {
    const [a, b] = [keyOn(cluster, 2, prefix), keyOn(cluster, 3, prefix)];
    await run(cluster, { success: [putOp(a, { ttl: '600ms' })] });
    const { fingerprint } = await page();
    // This key outlives the other, so the range never has only the first key again.
    await run(cluster, { success: [putOp(b, { ttl: '700ms' })] });
    let calls = 0;
    interceptCalls(
      (when, shard, { kind }) =>
        when === 'before' && shard === 3 && kind === 'txn_prepare' && ++calls === 2 && sleep(cluster, 900),
    );
    const reply = await run(cluster, { compare: [{ fingerprint }], success: [putOp(keyOn(cluster, 1, 'a'))] });
    expect([calls, reply.status, reply.succeeded]).toEqual([2, 200, false]);
  });

  it('keeps its slots from moving', async () => {
    const key = keyOn(cluster, 2, prefix);
    const slot = slotOfKey(Buffer.from(key));
    const frozenUnderLock: boolean[] = [];
    onApply(({ kind }, result) => {
      if (kind === 'freeze' && result.kind === 'frozen')
        frozenUnderLock.push(cluster.shard(2).txns.rangeLocks.size > 0);
    });
    const { reply } = await lockRange();
    await startMove(cluster, key, 3);
    await cluster.until(() => cluster.nodes.every(({ maps }) => maps.ownerOf(slot) === 3), 'the move');
    expect([frozenUnderLock[0], (await cluster.settle(reply)).succeeded]).toEqual([false, true]);
  });

  it('finds a key that moves from a shard that is not yet locked to one that has voted', async () => {
    const key = keyOn(cluster, 3, prefix);
    const slot = slotOfKey(Buffer.from(key));
    await store(key);
    interceptCalls(async (when, shard, { kind }) => {
      while (when === 'before' && shard === 3 && kind === 'txn_prepare' && !cluster.shard(2).serves(slot))
        await sleep(cluster, 5);
    });
    const reply = send(cluster, { compare: [{ prefix, exists: false }], success: [putOp(keyOn(cluster, 1, 'a'))] });
    await cluster.until(() => cluster.shard(2).txns.rangeLocks.size > 0, 'the lock');
    await startMove(cluster, key, 2);
    expect(await cluster.settle(reply)).toMatchObject({ status: 200, succeeded: false });
  });
});

describe('a comparison of a range', () => {
  const forged = (keys: number, end: Buffer | null = null) =>
    encodeFingerprint({ start: Buffer.from('a'), end }, Array(keys).fill({ key: Buffer.from('a'), revision: 1 }));

  it.each([
    ['must have a key, or a prefix', [{ exists: true }]],
    ['ends before it starts', [{ start: 'b', end: 'a', exists: false }]],
    ['compare[0]', [{ prefix: 'a', revision: '1' }]],
    ['is not that of a page', [{ fingerprint: forged(1).slice(0, -4) }]],
    ['is not that of a page', [{ fingerprint: forged(0, Buffer.alloc(1_030, 0xff)) }]],
    ['has 129 ranges', Array(129).fill({ prefix: 'a', exists: true })],
    ['cover 101000 keys', Array(101).fill({ fingerprint: forged(1_000) })],
  ])('is rejected with "%s"', async (detail, compare) => {
    expect(await run(cluster, { compare })).toMatchObject({ status: 400, detail: expect.stringContaining(detail) });
  });

  it('needs read access to all of the range, also with a fingerprint from another token', async () => {
    const { call, asRoot, issue } = await secureCluster();
    const { token } = await issue();
    const statusOf = async (compare: object) =>
      (await call(token, 'POST /v1/txn', { body: { compare: [compare] } })).status;
    for (const [name, status] of [
      ['shared/', 200],
      ['app', 403],
      ['', 403],
    ] as const) {
      const { fingerprint } = (await asRoot(`GET /v1/kv?prefix=${name}&fingerprint=true`)).json();
      expect([await statusOf({ fingerprint }), await statusOf({ prefix: name, exists: true })]).toEqual([
        status,
        status,
      ]);
    }
  });
});
