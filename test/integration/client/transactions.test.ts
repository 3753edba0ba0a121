/** The transaction builder. */
import { expect, expectTypeOf, test } from 'vitest';
import type { GetResult, IncrResult } from '../../../src/kv/client/index.ts';
import { loseResponse, simulate } from './tapped-client.ts';

test('returns the typed results of the branch that ran, once', () =>
  simulate(async ({ client, tap }) => {
    const { revision } = await client.put('a', Buffer.of(0xff));
    const before = await client.get('a');
    const txn = client
      .txn()
      .ifRevision('a', revision)
      .ifValue('a', Buffer.of(0xff))
      .ifExists('a')
      .ifRevision('b', null)
      .incr('b', 5)
      .get('a')
      .touch('a', '1h')
      .putJson('c', [1])
      .delete('d')
      .else((otherwise) => otherwise.get('b'));
    tap.interceptOnce(loseResponse);
    const outcome = await txn.commit();
    if (outcome.succeeded) expectTypeOf(outcome.results[0]).toEqualTypeOf<IncrResult>();
    else expectTypeOf(outcome.results[0]).toEqualTypeOf<GetResult | null>();
    expect(outcome).toMatchObject({
      succeeded: true,
      results: [{ value: 5n }, before, { version: 2 }, { created: true }, null],
    });
    expect(await txn.commit()).toMatchObject({ succeeded: false, results: [{ value: Buffer.from('5') }] });
  }));

test('retries a snapshot, which may exceed the limit of an idempotent response', { tags: 'slow' }, () =>
  simulate(async ({ client, tap }) => {
    await client.put('a', 'x'.repeat(100_000));
    tap.interceptOnce(loseResponse);
    const [a, b] = await client.snapshot(['a', 'b']);
    expect([a?.value.length, b]).toEqual([100_000, null]);
    expect(await client.snapshot([])).toEqual([]);
  }),
);

test('does not retry a write without an idempotency key', () =>
  simulate(async ({ client, tap }) => {
    tap.interceptOnce(loseResponse);
    await expect(client.txn().incr('a').commit({ idempotencyKey: false })).rejects.toMatchObject({ status: 504 });
    expect(tap.sent).toHaveLength(1);
  }));
