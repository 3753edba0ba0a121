/** `POST /v1/txn` on a healthy cluster. */
import { beforeAll, describe, expect, it } from 'vitest';
import { SimCluster } from '../../support/sim-cluster.ts';
import { expectNoLeftovers, keyOn, onApply, readAll, run, startMove, transfer } from './helpers.ts';

let cluster: SimCluster;
beforeAll(async () => {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
});

describe.each([
  ['one shard', [1, 1, 1]],
  ['three shards', [2, 3, 1]],
])('on %s', (name, shards) => {
  const keys = (test: string) =>
    shards.map((shard, i) => keyOn(cluster, shard, `${name}/${test}/${i}-`)) as [string, string, string];

  it('writes at one revision, and reads the state before the writes', async () => {
    const [a, b, c] = keys('ops');
    await cluster.put('n1', a, 'old');
    const { results, succeeded } = await run(cluster, {
      compare: [
        { key: a, value: 'old' },
        { key: b, exists: false },
        { key: c, revision: '0' },
      ],
      success: [
        { op: 'put', key: a, value: '/w==', encoding: 'base64', ttl: '1h' },
        { op: 'get', key: a },
        { op: 'incr', key: b, by: 5 },
        { op: 'delete', key: c },
      ],
    });
    const { revision } = results[0]!;
    expect(succeeded).toBe(true);
    expect(results).toMatchObject([
      { status: 200, key: a, version: 2 },
      { status: 200, value: 'old' },
      { value: '5', revision },
      { status: 404 },
    ]);
    expect((await run(cluster, readAll([a, b]), { node: 'n2' })).results).toMatchObject([
      { value: '/w==', revision, expires_in: expect.any(Number) },
      { value: '5', revision },
    ]);
    await expectNoLeftovers(cluster);
  });

  it('takes the failure branch everywhere if one comparison fails', async () => {
    const [a, b, c] = keys('else');
    const reply = await run(cluster, {
      compare: [{ key: c, exists: true }],
      ...transfer(a, b),
      failure: transfer(b, a).success,
    });
    expect(reply).toMatchObject({ succeeded: false, results: [{ key: b }, { key: a }] });
    expect([await cluster.value('n1', a), await cluster.value('n1', b)]).toEqual(['1', '-1']);
  });

  it('applies and records nothing if an increment fails', async () => {
    const [a, b] = keys('text');
    await cluster.put('n1', b, 'text');
    const rejected = await run(cluster, transfer(a, b), { idempotencyKey: 't' });
    expect(rejected).toMatchObject({
      status: 409,
      code: 'not_a_number',
      detail: expect.stringContaining('success[1]'),
    });
    await cluster.put('n1', b, '7');
    expect((await run(cluster, transfer(a, b), { idempotencyKey: 't' })).results).toMatchObject([
      { value: '-1' },
      { value: '8' },
    ]);
    expect(await run(cluster, transfer(b, a), { idempotencyKey: 't' })).toMatchObject({
      status: 409,
      code: 'conflict',
    });
  });

  it('applies nothing if the results are too large', { tags: 'slow' }, async () => {
    const [a, b, c] = keys('large');
    for (const key of [b, c]) await cluster.put('n1', key, 'x'.repeat(40_000));
    const reading = (read: string[]) => ({ success: [{ op: 'incr', key: a }, ...readAll(read).success] });
    expect((await run(cluster, reading([b, c]), { idempotencyKey: 't' })).status).toBe(413);
    expect((await run(cluster, reading(Array(110).fill(b)))).status).toBe(413);
    expect((await run(cluster, reading([b, c]))).results[0]).toMatchObject({ value: '1' });
  });
});

it('needs one log entry within a shard', async () => {
  await expectNoLeftovers(cluster);
  const kinds = new Set<string>();
  onApply(({ kind }) => kinds.add(kind));
  await run(cluster, transfer('{tag}a', '{tag}b'));
  expect([...kinds].filter((kind) => kind !== 'txn_forget')).toEqual(['txn']);
});

it.each([
  ['joins its keys', 2],
  ['separates its keys', 1],
])('replays a transaction after a move that %s', async (name, other) => {
  const [a, b] = [keyOn(cluster, 1, `a ${name}`), keyOn(cluster, other, `b ${name}`)];
  const first = await run(cluster, transfer(a, b), { idempotencyKey: 't' });
  await startMove(cluster, a, 2);
  await cluster.untilPlanEnds();
  expect(await run(cluster, transfer(a, b), { idempotencyKey: 't', node: 'n3' })).toEqual(first);
  expect(await cluster.value('n1', b)).toBe('1');
});

it('accepts an empty transaction', async () => {
  expect(await run(cluster, {})).toEqual({ status: 200, succeeded: true, results: [] });
});

it.each([
  [
    'success[1].key',
    {
      success: [
        { op: 'incr', key: 'k' },
        { op: 'delete', key: 'k' },
      ],
    },
  ],
  ['1001 keys', readAll(Array.from({ length: 1_001 }, (_, i) => `k${i}`))],
  ['success', readAll(Array(2_001).fill('k'))],
  ['compare[0]', { compare: [{ key: 'k' }] }],
  ['compare[0]', { compare: [{ key: 'k', exists: true, value: '' }] }],
  ['compare[0].key', { compare: [{ key: '', exists: true }] }],
  ['compare[0].value', { compare: [{ key: 'k', value: '!', encoding: 'base64' }] }],
  ['if_match', { failure: [{ op: 'delete', key: 'k', if_match: '1' }] }],
])('rejects an invalid body and mentions %s', async (field, body) => {
  expect(await run(cluster, body)).toMatchObject({ status: 400, detail: expect.stringContaining(field) });
});
