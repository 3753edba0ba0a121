/** Concurrent puts with one lease, which the client joins into transactions. */
import { expect, test } from 'vitest';
import { NotSent, type PutOptions, type QuorateClient } from '../../../src/kv/client/index.ts';
import { loseResponse, simulate, TappedClient } from './tapped-client.ts';

const names = (count: number): string[] => Array.from({ length: count }, (_, i) => `{a}${i}`);
const outcomeOf = (put: Promise<{ version: number }>) =>
  put.then(({ version }) => version).catch((error) => error.code ?? error);
const putAll = (client: QuorateClient, keys: readonly string[], options: PutOptions) =>
  Promise.all(keys.map((key) => outcomeOf(client.put(key, key, options))));

test.each([true, false])('attaches 900 keys at once with few requests, with direct=%s', { tags: 'slow' }, (direct) =>
  simulate(async ({ cluster, other }) => {
    const { client, sent } = new TappedClient(cluster, { direct });
    const lease = await other.grantLease({ ttl: '1h' });
    const keys = Array.from({ length: 900 }, (_, i) => `k${i}`);
    expect(await putAll(client, keys, { lease })).toEqual(keys.map(() => 1));
    expect(sent.length).toBeLessThan(40);
    expect(await other.get('k899')).toMatchObject({ value: Buffer.from('k899'), lease: lease.id });
  }),
);

test('applies each put once although a response is lost, and those of one key in order', () =>
  simulate(async ({ client, tap }) => {
    const lease = await client.grantLease({ ttl: '1h' });
    const puts = putAll(client, [...names(3), ...names(3)], { lease });
    tap.interceptOnce(loseResponse);
    expect(await puts).toEqual([1, 1, 1, 2, 2, 2]);
  }));

test('fails only the puts that are rejected, aborted or conditional on something false', { tags: 'slow' }, () =>
  simulate(async ({ client, other }) => {
    const lease = await client.grantLease({ ttl: '1h' });
    const txn = other.txn();
    for (let i = 0; i < 996; i++) txn.put(`{b}${i}`, '', { lease });
    await txn.commit();
    const controller = new AbortController();
    const outcomes = Promise.all([
      putAll(client, names(5), { lease }),
      putAll(client, ['{a}aborted'], { lease, signal: controller.signal }),
      putAll(client, ['{b}0'], { lease, ifNoneMatch: '*' }),
    ]);
    controller.abort('why');
    expect((await outcomes).flat()).toEqual([1, 1, 1, 'lease_full', 'lease_full', 'why', 'precondition_failed']);
    expect(await other.get('{a}aborted')).toBeNull();
  }),
);

test(
  'ends every put by its deadline, and gives no idempotency key for a request that cannot be repeated',
  { tags: 'slow' },
  () =>
    simulate(async ({ client, tap, sleep }) => {
      const lease = await client.grantLease({ ttl: '1h' });
      const sinceMs = tap.clock.monotonicMs();
      const puts = names(150).map((key) => client.put(key, '', { lease, timeoutMs: 1_000 }).catch((error) => error));
      tap.intercept = ({ timeoutMs }) => sleep(timeoutMs).then(() => Promise.reject(new Error('timed out')));
      const outcomes = await Promise.all(puts);
      expect([outcomes[0], outcomes[1], outcomes[149]]).toMatchObject([
        { created: true },
        { code: 'outcome_unknown', idempotencyKey: null },
        { code: 'unavailable', retryable: true },
      ]);
      expect(tap.clock.monotonicMs() - sinceMs).toBeLessThan(1_010);
    }),
);

test('does not fail a put early because it waited together with an older one', () =>
  simulate(async ({ client, tap, sleep }) => {
    const options = { lease: await client.grantLease({ ttl: '1h' }), timeoutMs: 1_000 };
    tap.intercept = () => Promise.reject(new NotSent('unreachable'));
    void putAll(client, ['{a}first'], options);
    await sleep(300);
    void putAll(client, ['{a}older'], options);
    await sleep(400);
    const newer = putAll(client, ['{a}newer'], options);
    await sleep(600);
    tap.intercept = null;
    expect(await newer).toEqual([1]);
  }));
