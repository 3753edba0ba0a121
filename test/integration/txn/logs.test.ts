/** Appends over HTTP, on each path that a write can take. */
import { beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { VALUE_BYTES_DEFAULT } from '../../../src/kv/api/limits/cluster-limits.ts';
import { RemoteShards } from '../../../src/kv/data/txn/txn-rpc.ts';
import { WRITES } from '../../../src/kv/storage/store/commands/apply-write.ts';
import { serveRequest } from '../../support/sim-api.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { gateAtTestLevel } from '../../support/test-level.ts';
import { sleep } from '../snapshot/helpers.ts';
import { TestWatch } from '../watch/test-watch.ts';
import { expectNoLeftovers, keyOn, onApply, run, together, useSoloCommits } from './helpers.ts';

let cluster: SimCluster;
/** The log of the current test, on shard 1. */
let log: string;
let count = 0;

const newLog = (shard: number) => `log/{${keyOn(cluster, shard, `t${count++}-`)}}`;
const entry = (position: number, name = log) => `${name}/${String(position).padStart(20, '0')}`;
const append = (value: string, key = log) => ({ op: 'append', key, value });
const putOn = (shard: number) => ({ op: 'put', key: keyOn(cluster, shard, `a${count}-`), value: 'x' });

beforeAll(async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
});

beforeEach(() => {
  log = newLog(1);
});

async function request(method: string, url: string, body = '', headers = {}, node = 'n1') {
  const response = await cluster.settle(
    serveRequest(cluster.node(node), { method, url, headers, body: Buffer.from(body) }),
  );
  const json = JSON.parse(response.body.toString());
  const result = json.results?.[0] ?? json;
  return { status: response.status, ...result, ...result.error };
}

const path = (key: string) => `/v1/kv/${encodeURIComponent(key)}`;

async function stored(prefix = log) {
  const { items } = await request('GET', `/v1/kv?prefix=${encodeURIComponent(prefix)}`);
  return Object.fromEntries(items.map(({ key, value }: { key: string; value: string }) => [key, value]));
}

type Send = (
  args: { value: string; ttl?: string },
  idempotencyKey?: string,
  node?: string,
) => ReturnType<typeof request>;

const alone: Send = ({ value, ttl }, id, node) =>
  request('POST', `${path(log)}?op=append${ttl ? `&ttl=${ttl}` : ''}`, value, { 'Idempotency-Key': id }, node);
const inBatch: Send = (args, id, node) =>
  request('POST', '/v1/batch', JSON.stringify({ ops: [{ ...append(''), ...args, idempotency_key: id }] }), {}, node);
const inTxn =
  (shard: number): Send =>
  (args, id, node) => {
    const body = JSON.stringify({ success: [{ ...append(''), ...args }, putOn(shard)] });
    return request('POST', '/v1/txn', body, { 'Idempotency-Key': id }, node);
  };

describe.each([
  { name: 'alone', send: alone },
  { name: 'in a batch', send: inBatch },
  { name: 'in a transaction on one shard', send: inTxn(1) },
  { name: 'in a shared commit', send: inTxn(2) },
  { name: 'in a solo commit', send: inTxn(2), setUp: useSoloCommits },
])('an append $name', ({ send, setUp }) => {
  beforeEach(() => setUp?.());

  it('stores entries from position 1, and applies a TTL only to the entry', async () => {
    const first = await send({ value: 'a', ttl: '1h' });
    expect(first).toMatchObject({ status: 200, position: '1', key: entry(1), key_encoding: 'utf8' });
    expect(await send({ value: 'b' })).toMatchObject({ position: '2', key: entry(2) });
    expect(await stored()).toEqual({ [log]: '2', [entry(1)]: 'a', [entry(2)]: 'b' });
    const { items } = await request('GET', `/v1/kv?prefix=${encodeURIComponent(log)}`);
    expect(items.map((item: object) => 'expires_in' in item)).toEqual([false, true, false]);
    expect([items[1].revision, items[0].revision]).toEqual([first.revision, items[2].revision]);
  });

  it('returns the same position to a retry on any node', async () => {
    const first = await send({ value: 'a' }, log);
    await send({ value: 'b' });
    for (const node of ['n1', 'n2', 'n3']) expect(await send({ value: 'a' }, log, node)).toEqual(first);
    expect(await send({ value: 'c' }, log)).toMatchObject({ code: 'conflict' });
    expect((await stored())[log]).toBe('2');
  });

  it('never overwrites, and uses no position when it is refused', async () => {
    await request('PUT', path(entry(1)), 'old');
    expect(await send({ value: 'a' })).toMatchObject({ status: 409, code: 'conflict' });
    expect(await stored()).toEqual({ [entry(1)]: 'old' });
    await request('DELETE', path(entry(1)));
    expect(await send({ value: 'a' })).toMatchObject({ position: '1' });
  });

  it.each(['text', '-1', '9223372036854775807'])('refuses a counter of %s', async (value) => {
    await request('PUT', path(log), value);
    expect(await send({ value: 'a' })).toMatchObject({ status: 409, code: 'not_a_number' });
    expect(await stored()).toEqual({ [log]: value });
  });

  it('rejects a name without a hash tag, an overlong name and an oversized value', async () => {
    expect(await send({ value: 'x'.repeat(VALUE_BYTES_DEFAULT + 1) })).toMatchObject({ status: 413 });
    for (log of ['plain', 'empty{}tag}', '{open'])
      expect(await send({ value: '' })).toMatchObject({ code: 'invalid_key' });
    log = newLog(1).padEnd(1_003, 'x');
    expect(await send({ value: '' })).toMatchObject({ position: '1' });
    log += 'x';
    expect(await send({ value: '' })).toMatchObject({ code: 'key_too_large' });
  });

  it('is refused below its feature level', async () => {
    await expectNoLeftovers(cluster);
    await cluster.untilApplied();
    onTestFinished(gateAtTestLevel(WRITES.append));
    expect(await send({ value: 'a' })).toMatchObject({ code: 'upgrade_required' });
  });

  it('waits for a committed transaction that has yet to write its entry', async () => {
    const deliver = RemoteShards.prototype.send;
    const spy = vi.spyOn(RemoteShards.prototype, 'send').mockImplementation(async function (
      this: RemoteShards,
      ...args
    ) {
      if (args[1].kind === 'txn_finish') await sleep(cluster, 300);
      return deliver.apply(this, args);
    });
    onTestFinished(() => spy.mockRestore());
    await run(cluster, { success: [putOn(2), { op: 'put', key: entry(1), value: 'old' }] });
    expect(await send({ value: 'a' })).toMatchObject({ code: 'conflict' });
    expect(await stored()).toEqual({ [entry(1)]: 'old' });
  });
});

describe.each([
  { name: 'one entry', shard: 1 },
  { name: 'a shared commit', shard: 2 },
  { name: 'a solo commit', shard: 2, setUp: useSoloCommits },
])('a transaction in $name', ({ shard, setUp }) => {
  beforeEach(() => setUp?.());

  it('gives its appends consecutive positions, and writes each counter once', async () => {
    const other = `${log}.other`;
    const watch = await TestWatch.open(cluster, 'n2', `prefix=${encodeURIComponent(log)}`);
    onTestFinished(() => watch.stream.close());
    const success = [append('a'), append('x', other), putOn(shard), append('b'), { op: 'get', key: log }];
    const { results } = await run(cluster, { success });
    expect(results.map(({ position, status }) => position ?? status)).toEqual(['1', '1', 201, '2', 404]);
    await alone({ value: 'c' });
    expect(await watch.read(7)).toEqual([
      `${entry(1)}=a`,
      `${entry(1, other)}=x`,
      `${other}=1`,
      `${entry(2)}=b`,
      `${log}=2`,
      `${entry(3)}=c`,
      `${log}=3`,
    ]);
  });

  it('uses no position if it fails or takes the other branch', async () => {
    const text = putOn(shard);
    await run(cluster, { success: [text] });
    expect(await run(cluster, { success: [append('a'), { op: 'incr', key: text.key }] })).toMatchObject({
      status: 409,
    });
    const compare = [{ key: text.key, exists: false }];
    const { results } = await run(cluster, { compare, success: [append('a'), append('b')], failure: [append('c')] });
    expect(results).toMatchObject([{ position: '1' }]);
    expect(await stored()).toEqual({ [log]: '1', [entry(1)]: 'c' });
  });

  it('is refused if it also writes the new entry, but may delete an old one', async () => {
    const put = { op: 'put', key: entry(1), value: 'x' };
    for (const ops of [
      [append('a'), put],
      [put, append('a')],
      [append('a'), append('x', entry(1))],
    ])
      expect(await run(cluster, { success: [...ops, putOn(shard)] })).toMatchObject({ code: 'conflict' });
    await alone({ value: 'a' });
    await run(cluster, { success: [{ op: 'delete', key: entry(1) }, append('b'), putOn(shard)] });
    expect(await stored()).toEqual({ [log]: '2', [entry(2)]: 'b' });
  });
});

describe('the logs of a transaction', () => {
  it('share one commit on the shard of the counter, which is never locked', async () => {
    const kinds = new Set<string>();
    onApply((command) => {
      if (command.kind === 'txn_commit') kinds.add(`home ${command.id.home}, ${command.parts.length} members`);
    });
    const put = (i: number) => ({ op: 'put', key: keyOn(cluster, 2, `a${i}.`), value: '' });
    const replies = await together(
      cluster,
      Array.from({ length: 10 }, (_, i) => [{ success: [append(`${i}`), put(i)] }] as const),
    );
    expect(replies.map(({ results }) => Number(results[0]!.position))).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
    expect([...kinds]).toEqual(['home 1, 10 members']);
  });

  it('must share a hash tag within a branch, but not across branches', async () => {
    const other = newLog(2);
    const rejected = await run(cluster, { success: [append('a'), append('b', other)] });
    expect(rejected).toMatchObject({ status: 400, detail: expect.stringContaining('one hash tag') });
    const txn = { compare: [{ key: log, exists: false }], success: [append('a')], failure: [append('b', other)] };
    for (let i = 0; i < 3; i++) await run(cluster, txn);
    expect(await stored()).toEqual({ [log]: '1', [entry(1)]: 'a' });
    expect(await stored(other)).toEqual({ [other]: '2', [entry(1, other)]: 'b', [entry(2, other)]: 'b' });
  });

  it('cannot be written in another way too, and their entries count as keys', async () => {
    expect(await run(cluster, { success: [append('a'), { op: 'incr', key: log }] })).toMatchObject({ status: 400 });
    const appends = (length: number) => ({ success: Array.from({ length }, () => append('')) });
    expect(await run(cluster, appends(1_000))).toMatchObject({ detail: expect.stringContaining('1001 keys') });
    expect((await run(cluster, appends(999))).results.at(-1)).toMatchObject({ position: '999' });
  });
});
