/** The deletion of a range on a simulated cluster: its log entries, its cursor and its idempotency key. */
import { afterEach, expect, it, vi } from 'vitest';
import { Router } from '../../../src/kv/data/routing/router.ts';
import { LEVEL_5 } from '../../../src/shardctrl/index.ts';
import { put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { batch, call, followerOf, moveKey } from './http-calls.ts';

const DELETE = 'DELETE /v1/kv?prefix=p/';
const KEYED = { 'idempotency-key': 'once' };
const KEYS = Array.from({ length: 20 }, (_, i) => `p/${i}`).sort();

const fill = (cluster: SimCluster, keys = KEYS, id = 'n1') =>
  batch(
    cluster,
    id,
    keys.map((key) => ({ op: 'put', key, value: '1' })),
  );

const remove = async (cluster: SimCluster, id = 'n1', line = DELETE) =>
  (await call(cluster, id, line, '', KEYED)).json();

const keysLeft = async (cluster: SimCluster, id = 'n1'): Promise<string[]> =>
  (await call(cluster, id, 'GET /v1/kv?keys_only=true')).json().items.map(({ key }: { key: string }) => key);

async function start(options: { level?: number; shards?: number } = {}): Promise<SimCluster> {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, ...options });
  await fill(cluster);
  return cluster;
}

/** Runs `action` before the first `delete_keys` command is sent. */
function beforeDeletion(action: () => Promise<unknown>): void {
  const { propose } = Router.prototype;
  const spy = vi.spyOn(Router.prototype, 'propose').mockImplementation(async function (this: Router, ...args) {
    if (args[1].kind === 'delete_keys') {
      spy.mockRestore();
      await action();
    }
    return propose.apply(this, args);
  });
}

afterEach(() => vi.restoreAllMocks());

it('sends one command to each shard, and routes no key by itself', async () => {
  const cluster = await start();
  const { admitted } = cluster.node('n1').router;
  expect((await call(cluster, 'n1', DELETE)).json()).toEqual({ deleted: 20, more: false });
  expect(cluster.node('n1').router.admitted - admitted).toBe(2);
  expect(await keysLeft(cluster)).toEqual([]);
});

it('divides a full page among several commands, between which other writes can pass', async () => {
  const cluster = await start({ shards: 1 });
  await fill(
    cluster,
    Array.from({ length: 900 }, (_, i) => `p/more/${i}`),
  );
  const { admitted } = cluster.node('n1').router;
  expect((await call(cluster, 'n1', DELETE)).json()).toEqual({ deleted: 920, more: false });
  expect(cluster.node('n1').router.admitted - admitted).toBeGreaterThan(2);
});

it('deletes the largest values one at a time, with the shards taking turns', { tags: 'slow' }, async () => {
  const cluster = await start({ shards: 3 });
  for (let i = 0; i < 12; i++) await call(cluster, 'n1', `PUT /v1/kv/large/${i}`, 'x'.repeat(1_000_000));
  const { propose } = Router.prototype;
  let inFlight = 0;
  const commands: { others: number; deleted: number }[] = [];
  vi.spyOn(Router.prototype, 'propose').mockImplementation(async function (this: Router, ...args) {
    const command = { others: inFlight++, deleted: 0 };
    commands.push(command);
    const outcome = await propose.apply(this, args).finally(() => inFlight--);
    if (outcome.kind !== 'failed' && outcome.result.kind === 'batched') command.deleted = outcome.result.results.length;
    return outcome;
  });
  expect((await call(cluster, 'n1', 'DELETE /v1/kv?prefix=large/')).json()).toEqual({ deleted: 12, more: false });
  expect(commands.map(({ deleted }) => deleted)).toEqual(Array(12).fill(1));
  // The first command to each shard goes out before the sizes are known, and may overlap with the first turns.
  expect(commands.slice(-6).map(({ others }) => others)).toEqual(Array(6).fill(0));
});

it('returns the first result to a late duplicate, also after a split and a failover', { tags: 'slow' }, async () => {
  const cluster = await start({ shards: 1 });
  expect(await remove(cluster)).toEqual({ deleted: 20, more: false });
  await fill(cluster, KEYS.slice(5));
  unwrap(await cluster.settle(cluster.node('n1').admin.reshard({ shards: 2, dry_run: false }, 20_000)));
  await cluster.untilPlanEnds();
  await moveKey(cluster, 'p/', `s${3 - cluster.node('n1').kv.shardOf(Buffer.from('p/'))!}`);
  await cluster.untilPlanEnds();
  const survivor = followerOf(cluster, 1);
  cluster.kill(cluster.leaderOf(1)!);
  expect(await remove(cluster, survivor)).toEqual({ deleted: 20, more: false });
  expect(await keysLeft(cluster, survivor)).toEqual(KEYS.slice(5));
  expect(await remove(cluster, survivor, `${DELETE}&end=p/3`)).toMatchObject({ code: 'conflict' });
});

it('lets no attempt that was overtaken by its retry delete a newer key', async () => {
  const cluster = await start({ shards: 1 });
  const resume = Promise.withResolvers<void>();
  const stalled = vi.fn(() => resume.promise);
  beforeDeletion(stalled);
  const idempotency = { key: 'once', fingerprint: new Uint8Array(16) };
  const request = { start: Buffer.from('p/'), end: Buffer.from('p0'), idempotency };
  const attempt = (id: string) =>
    cluster.node(id).kv.deleteRange(request, { timeoutMs: 5_000, noForward: false, requestId: id });
  const first = attempt('n1');
  await cluster.until(() => stalled.mock.calls.length > 0, 'the first attempt has listed the keys');
  const retried = await cluster.settle(attempt('n2'));
  await fill(cluster);
  resume.resolve();
  expect([await cluster.settle(first), await keysLeft(cluster)]).toEqual([retried, KEYS]);
});

it('records that only protected keys were left', async () => {
  const cluster = await start();
  const line = 'DELETE /v1/kv?prefix=%7Blog%7D';
  await batch(cluster, 'n1', [{ op: 'append', key: '{log}', value: '' }]);
  const { cursor } = (await call(cluster, 'n1', line)).json();
  expect(await remove(cluster, 'n1', `${line}&cursor=${cursor}`)).toMatchObject({ code: 'log_protected' });
  await fill(cluster, ['{log}z']);
  expect(await remove(cluster, 'n2', `${line}&cursor=${cursor}`)).toMatchObject({ code: 'log_protected' });
  expect(await keysLeft(cluster)).toContain('{log}z');
});

it.each([{}, KEYED])('deletes a key that is written all the time, with the headers %j', async (headers) => {
  const cluster = await start();
  const key = Buffer.from('p/0');
  const incr = { kind: 'incr', key, by: 1n, ttlMs: 0, condition: { kind: 'none' }, idempotency: null } as const;
  let isRunning = true;
  const values: string[] = [];
  const writers = ['n1', 'n2', 'n3'].map(async (id) => {
    while (isRunning) {
      const outcome = await cluster.send(id, incr);
      if (outcome.kind === 'incremented') values.push(outcome.value);
    }
  });
  expect((await call(cluster, 'n1', DELETE, '', headers)).json()).toEqual({ deleted: 20, more: false });
  isRunning = false;
  await cluster.settle(Promise.all([...writers, cluster.send('n1', incr)]));
  expect(Number(await cluster.value('n1', 'p/0'))).toBeLessThan(values.length + 2);
});

it('deletes the keys whose slots have moved since they were listed', { tags: 'slow' }, async () => {
  const cluster = await start();
  const resume = Promise.withResolvers<void>();
  const stalled = vi.fn(() => resume.promise);
  const { kv } = cluster.node('n1');
  const shardOf = (key: string) => kv.shardOf(Buffer.from(key))!;
  beforeDeletion(stalled);
  const range = { start: Buffer.from('p/'), end: Buffer.from('p0') };
  const outcome = kv.deleteRange(range, { timeoutMs: 60_000, noForward: false, requestId: '' });
  await cluster.until(() => stalled.mock.calls.length > 0, 'the keys are listed');
  await moveKey(cluster, KEYS[0]!, `s${3 - shardOf(KEYS[0]!)}`);
  await cluster.untilPlanEnds();
  resume.resolve();
  expect(await cluster.settle(outcome)).toEqual({ kind: 'deleted', count: 20, more: false });
  expect(await keysLeft(cluster)).toEqual([]);
});

it('deletes large values in short entries, and continues behind the deleted rows', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 2, shards: 1 });
  for (const key of KEYS) await cluster.execute('n1', put(key, 'v'.repeat(1_048_576)));
  const propose = vi.spyOn(Router.prototype, 'propose');
  const { deleted, cursor } = (await call(cluster, 'n1', DELETE)).json();
  expect(propose.mock.settledResults.map(({ value }) => value.result.results.length)).toEqual(Array(16).fill(1));
  await fill(cluster, ['p/0']);
  expect((await call(cluster, 'n1', `${DELETE}&cursor=${cursor}`)).json()).toEqual({
    deleted: 20 - deleted,
    more: false,
  });
  expect(await keysLeft(cluster)).toEqual(['p/0']);
});

it('needs no new command and returns no cursor at feature level 5', { tags: 'slow' }, async () => {
  const cluster = await start({ level: LEVEL_5 });
  await fill(
    cluster,
    Array.from({ length: 990 }, (_, i) => `p/more/${i}`),
  );
  expect(await remove(cluster)).toEqual({ deleted: 1_000, more: true });
  expect(await remove(cluster)).toEqual({ deleted: 10, more: false });
});
