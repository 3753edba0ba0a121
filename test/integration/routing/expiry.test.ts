/** `ttl=keep`, `ttl=none`, `expires_at` and the TTL that an increment returns, over HTTP. */
import { beforeEach, describe, expect, it } from 'vitest';
import type { Op, OpResult } from '../../../src/kv/api/index.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { keyOn } from '../txn/helpers.ts';
import { batch, call } from './http-calls.ts';

const YEAR_MS = 365 * 86_400_000;
const ONCE = { 'Idempotency-Key': 'once' };

let cluster: SimCluster;

beforeEach(async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
});

const unixMs = () => Math.round(cluster.machine('n1').clock!.wallMs());
const aboutMs = (ms: number) => expect.closeTo(ms, -2.6);

/** Returns the stored expiry time, in cluster time. */
function storedExpiry(): number {
  const found = cluster.shard(cluster.node('n1').kv.shardOf(Buffer.from('k'))!).lookup(Buffer.from('k'));
  if (found.kind !== 'found') throw new Error('the key does not exist');
  return found.record.expiresMs;
}

async function remainingMs(): Promise<number | null> {
  const { status, headers } = await call(cluster, 'n2', 'GET /v1/kv/k');
  expect(status).toBe(200);
  return 'x-quorate-expires-in' in headers ? Number(headers['x-quorate-expires-in']) : null;
}

async function inTxn(ops: Op[], idempotencyKey?: string): Promise<OpResult> {
  const response = await call(cluster, 'n1', 'POST /v1/txn', { success: ops }, idempotencyKey ? ONCE : {});
  return response.status === 200 ? response.json().results[0] : { ...response.json(), status: response.status };
}

const FORMS: Record<string, (op: Op, idempotencyKey?: 'once') => Promise<OpResult>> = {
  async 'a single request'({ op, key, ...fields }, idempotencyKey) {
    const { value = '', ...query } = fields as Record<string, string>;
    const parameters = new URLSearchParams(op === 'put' ? query : { op, ...query });
    const line = `${op === 'put' ? 'PUT' : 'POST'} /v1/kv/${key}?${parameters}`;
    const response = await call(cluster, 'n1', line, value, idempotencyKey ? ONCE : {});
    return { ...response.json(), status: response.status };
  },
  async 'a batch'(op, idempotencyKey) {
    const response = await call(cluster, 'n1', 'POST /v1/batch', { ops: [{ ...op, idempotency_key: idempotencyKey }] });
    return response.status === 200 ? response.json().results[0] : response.json();
  },
  'a transaction': (op, idempotencyKey) => inTxn([op], idempotencyKey),
  'a transaction across shards': (op, idempotencyKey) =>
    inTxn(
      [op, ...[1, 2].map((shard): Op => ({ op: 'put', key: keyOn(cluster, shard, 'a'), value: '' }))],
      idempotencyKey,
    ),
};

describe.each(Object.entries(FORMS))('%s', (_, send) => {
  const put = (fields: object, idempotencyKey?: 'once') =>
    send({ op: 'put', key: 'k', value: '1', ...fields }, idempotencyKey);
  const touch = (fields: object) => send({ op: 'touch', key: 'k', ...fields });
  const incr = (fields: object = {}, idempotencyKey?: 'once') =>
    send({ op: 'incr', key: 'k', ...fields }, idempotencyKey);

  it('keeps and removes an expiry', async () => {
    await put({ ttl: '2s' });
    const expiresMs = storedExpiry();
    await cluster.scheduler.runFor(500);
    expect(await put({ ttl: 'keep' })).toMatchObject({ status: 200, version: 2 });
    expect(storedExpiry()).toBe(expiresMs);
    await cluster.scheduler.runFor(1_500);
    expect(await put({ ttl: 'keep' })).toMatchObject({ status: 201, version: 1 });
    expect(await remainingMs()).toBeNull();
    for (const remove of [touch, put]) {
      await touch({ ttl: '1s' });
      expect(await remove({ ttl: 'none' })).toMatchObject({ status: 200 });
      await cluster.scheduler.runFor(2_000);
      expect(await remainingMs()).toBeNull();
    }
  });

  it.each([0, YEAR_MS, -YEAR_MS])(
    'expires at a Unix time that is %i ms from cluster time',
    { tags: 'slow' },
    async (offsetMs) => {
      const first = { expires_at: unixMs() + 2 * YEAR_MS };
      const stored = await put(first, 'once');
      for (const { clock } of cluster.machines.values()) clock!.jumpWall(offsetMs);
      await cluster.scheduler.runFor(offsetMs === 0 ? 0 : 35_000);
      expect(await put(first, 'once')).toEqual(stored);
      expect(await put({ expires_at: first.expires_at + 1 }, 'once')).toMatchObject({ status: 409 });
      for (const [i, write] of [put, touch].entries()) {
        await write({ expires_at: unixMs() + 3_000 - i * 1_000 });
        expect(await remainingMs()).toEqual(aboutMs(3_000 - i * 1_000));
      }
      await cluster.scheduler.runFor(2_300);
      expect(await incr({ expires_at: unixMs() + 5_000 })).toMatchObject({ value: '1', expires_in: aboutMs(5_000) });
    },
  );

  it('accepts a time in the past, after which the key is gone', { tags: 'slow' }, async () => {
    for (const write of [put, touch]) {
      for (const expiresAt of [1, unixMs() - 5_000]) {
        await put({});
        expect(await write({ expires_at: expiresAt })).toMatchObject({ status: 200 });
        expect(await batch(cluster, 'n2', [{ op: 'get', key: 'k' }])).toMatchObject([{ status: 404 }]);
        expect((await call(cluster, 'n3', 'GET /v1/kv?prefix=k')).json().items).toEqual([]);
      }
    }
    const last = Date.parse('9999-12-31T23:59:59.999Z');
    await put({ expires_at: String(last) });
    expect(storedExpiry()).toBe(last);
  });

  it('returns the remaining TTL from an increment, and the same from its replay', { tags: 'slow' }, async () => {
    expect(await incr({ ttl: '1m' })).toMatchObject({ value: '1', expires_in: 60_000 });
    await cluster.scheduler.runFor(10_000);
    const second = await incr({ ttl: '1m' }, 'once');
    expect(second).toMatchObject({ value: '2', expires_in: aboutMs(50_000) });
    await cluster.scheduler.runFor(10_000);
    expect(await incr({ ttl: '1m' }, 'once')).toEqual(second);
    await touch({ ttl: 'none' });
    expect(await incr({ ttl: '1m' })).not.toHaveProperty('expires_in');
  });

  it('rejects what makes no sense, and names the field', { tags: 'slow' }, async () => {
    await put({});
    const soon = unixMs() + 1_000;
    const times = [0, -1, 1.5, '', 'soon', '1e13', Math.floor(soon / 1_000), soon * 1_000];
    const cases = [
      [touch, {}, 'ttl'],
      [touch, { ttl: 'keep' }, 'ttl'],
      [incr, { ttl: 'keep' }, 'ttl'],
      [incr, { ttl: 'none' }, 'ttl'],
      [put, { ttl: 'Keep' }, 'ttl'],
      ...['1s', 'keep', 'none'].map((ttl) => [put, { ttl, expires_at: soon }, 'expires_at'] as const),
      ...times.map((time) => [put, { expires_at: time }, 'expires_at'] as const),
    ] as const;
    for (const [write, fields, name] of cases) {
      expect([fields, await write(fields)]).toMatchObject([{}, { status: 400, detail: expect.stringContaining(name) }]);
    }
    expect(await batch(cluster, 'n1', [{ op: 'get', key: 'k' }])).toMatchObject([{ version: 1 }]);
  });

  it('does not take a put with ttl=keep for the retry of one without', { tags: 'slow' }, async () => {
    await put({}, 'once');
    expect(await put({ ttl: 'keep' }, 'once')).toMatchObject({ status: 409 });
  });
});

it('converts expires_at correctly right after all nodes have restarted', { tags: 'slow' }, async () => {
  for (const { clock } of cluster.machines.values()) clock!.jumpWall(YEAR_MS);
  await cluster.scheduler.runFor(35_000);
  for (const [id, machine] of cluster.machines) {
    cluster.kill(id);
    machine.wallOffsetMs = YEAR_MS;
  }
  for (const id of cluster.machines.keys()) await cluster.start(id);
  const expiresAt = unixMs() + 60_000;
  expect(await call(cluster, 'n1', `PUT /v1/kv/k?expires_at=${expiresAt}`)).toMatchObject({ status: 201 });
  expect(await remainingMs()).toEqual(aboutMs(expiresAt - unixMs()));
});
