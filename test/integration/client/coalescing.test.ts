/** Coalesced calls behave like single ones. */
import { expect, test } from 'vitest';
import type { HttpSend, QuorateClient } from '../../../src/kv/client/index.ts';
import { problem } from '../../kv/client/fake-cluster.ts';
import { keysNamed, mapOf, ownerOf } from '../scenarios/helpers.ts';
import { loseResponse, simulate, TappedClient } from './tapped-client.ts';

const KEYS = keysNamed('k', 100);
const pathsOf = (tap: TappedClient) => tap.sent.splice(0).map(({ url }) => new URL(url).pathname);
const putAll = (client: QuorateClient, keys = KEYS) => Promise.all(keys.map((key) => client.put(key, key)));
const never = () => new Promise<never>(() => {});

/** Leaves requests without a response if their body has the key. Resolves once `count` of them hang. */
const hangRequests = (tap: TappedClient, key: string, count: number) =>
  new Promise<void>((resolve) => {
    let hanging = 0;
    tap.intercept = ({ body }, forward) => {
      if (!`${body}`.includes(`"${Buffer.from(key).toString('base64')}"`)) return forward();
      if (++hanging === count) resolve();
      return never();
    };
  });

test('sends a lone call at once, and a burst as one batch per shard', () =>
  simulate(async ({ client, tap }) => {
    const lone = client.put('k', 'v');
    await Promise.resolve();
    expect(pathsOf(tap)).toEqual(['/v1/kv/k']);
    await lone;
    await putAll(client);
    const found = await Promise.all([...KEYS, ...KEYS].map((key) => client.get(key)));
    expect(found.map((entry) => `${entry?.value}`)).toEqual([...KEYS, ...KEYS]);
    expect(pathsOf(tap)).toEqual(Array(4).fill('/v1/batch'));
  }));

test('gives the writes of a batch one idempotency key, and keeps it for their retries', () =>
  simulate(async ({ client, tap }) => {
    const keys = keysNamed('{t}', 10);
    await putAll(client, keys.slice(0, 1));
    tap.sent.length = 0;
    let isLost = false;
    tap.intercept = (request, forward) => {
      if (isLost) return forward();
      isLost = true;
      return loseResponse(request, forward);
    };
    const own = client.incr('{t}own', 1, { idempotencyKey: 'own' });
    const sums = await Promise.all([own, ...keys.map((key) => client.incr(`${key}/n`))]);
    expect(sums.map(({ value }) => value)).toEqual(Array(11).fill(1n));
    const [first, ...retries] = tap.sent.filter(({ method }) => method === 'POST');
    const used = JSON.parse(`${first!.body}`).ops.map((op: { idempotency_key: string }) => op.idempotency_key);
    expect(used).toEqual(['own', ...Array(10).fill(used[1])]);
    expect(retries.map(({ headers }) => headers['Idempotency-Key']).sort()).toEqual(used.sort());
  }));

test.each([true, false])('coalesces the first burst of a new client with direct: %s', { tags: 'slow' }, (direct) =>
  simulate(async ({ cluster }) => {
    const tap = new TappedClient(cluster, { direct, endpoints: ['http://n2'] });
    await putAll(tap.client);
    expect(tap.sent.length).toBeLessThan(15);
    if (!direct) expect(tap.sent.filter(({ url }) => !url.startsWith('http://n2/'))).toEqual([]);
  }),
);

test('coalesces a burst while the shard map has not arrived', { tags: 'slow' }, () =>
  simulate(async ({ cluster }) => {
    let requests = 0;
    const send: HttpSend = async (request) => {
      if (request.url.endsWith('/v1/cluster')) return never();
      if (request.method !== 'GET') requests++;
      return cluster.http.send(request);
    };
    await putAll(new TappedClient(cluster, { send }).client);
    expect(requests).toBeLessThan(15);
  }),
);

test('returns the results and errors of single calls, and shares their idempotency records', () =>
  simulate(async ({ cluster, client, tap }) => {
    await putAll(client, keysNamed('{t}', 5));
    const once = { idempotencyKey: 'once' };
    const run = (each: QuorateClient) =>
      Promise.all(
        [
          each.get('{t}0'),
          each.get('{t}none'),
          each.put('{t}1', 'v', { ifNoneMatch: '*', ...once }),
          each.put(Buffer.from('{t}\xff', 'latin1'), Buffer.of(0xfe), { ttl: '1h', contentType: 'a/b', ...once }),
          each.put('{t}empty', '', once),
          each.delete('{t}2', once),
          each.delete('{t}none', once),
          each.incr('{t}3', 1, once),
          each.incr('{t}n', -(2n ** 60n), once),
          each.touch('{t}4', '1h', once),
        ].map((call) => call.catch((error) => error.problem)),
      );
    const coalesced = await run(client);
    expect(pathsOf(tap)).toEqual(Array(3).fill('/v1/batch'));
    expect(coalesced[2]).toMatchObject({ code: 'precondition_failed', revision: expect.any(String) });
    expect(coalesced).toEqual(await run(new TappedClient(cluster, { coalesce: false }).client));
  }));

test('applies each write once if the response to a batch is lost', { tags: 'slow' }, () =>
  simulate(async ({ client, tap }) => {
    tap.interceptOnce(loseResponse);
    const counters = await Promise.all(KEYS.map((key) => client.incr(key)));
    expect(counters.map(({ value }) => value)).toEqual(KEYS.map(() => 1n));
  }),
);

test('does not merge writes of one key, or reads of keys with the same path', { tags: 'slow' }, () =>
  simulate(async ({ client }) => {
    const counters = await Promise.all(['{t}a', '{t}b', '{t}a', '{t}b'].map((key) => client.incr(key)));
    expect(counters.map(({ value }) => value).sort()).toEqual([1n, 1n, 2n, 2n]);
    const keys = keysNamed('/', 20).flatMap((key) => [key, Buffer.from(key).toString('base64url')]);
    await putAll(client, keys);
    expect(await Promise.all(keys.map(async (key) => `${(await client.get(key))?.value}`))).toEqual(keys);
  }),
);

test('sends the bounded increments of one counter in one request, and applies each once', () =>
  simulate(async ({ client, tap }) => {
    await client.put('quota', '0');
    pathsOf(tap);
    tap.interceptOnce(loseResponse);
    const outcomes = await Promise.allSettled(Array.from({ length: 20 }, () => client.incr('quota', 1, { max: 15 })));
    expect(outcomes.filter(({ status }) => status === 'fulfilled')).toHaveLength(15);
    expect(`${tap.sent[0]!.body}`.match(/"incr"/g)).toHaveLength(20);
    expect(`${(await client.get('quota'))?.value}`).toBe('15');
  }));

test.each([problem(501, 'not_implemented'), problem(409, 'upgrade_required')])(
  'sends single requests for a while after $status',
  { tags: 'slow' },
  (rejection) =>
    simulate(async ({ client, tap, sleep }) => {
      tap.intercept = async ({ url }, forward) => (url.includes('/v1/batch') ? rejection : forward());
      await putAll(client);
      await putAll(client);
      expect(pathsOf(tap)).toHaveLength(2 + 2 * KEYS.length);
      tap.intercept = null;
      await sleep(10_000);
      await putAll(client);
      expect(pathsOf(tap)).toHaveLength(2);
    }),
);

test('aborts one call without affecting the rest of its batch', () =>
  simulate(async ({ client, tap }) => {
    const [early, late] = [new AbortController(), new AbortController()];
    tap.interceptOnce((request, forward) => {
      late.abort('late');
      expect(request.signal).toBeUndefined();
      return forward();
    });
    const calls = [early, late, undefined].map((each, i) => client.put(`{t}${i}`, 'v', { signal: each?.signal }));
    early.abort('early');
    expect(await Promise.all(calls.map((call) => call.catch(String)))).toMatchObject(['early', 'late', { version: 1 }]);
    expect(pathsOf(tap)).toEqual(['/v1/batch']);
    expect(await client.get('{t}0')).toBeNull();
  }));

test('keeps the deadline of each call', { tags: 'slow' }, () =>
  simulate(async ({ cluster, client, tap }) => {
    cluster.http.faults.loss = 1;
    await Promise.all(
      [600, 2_000, 600, 2_000].map(async (timeoutMs, i) => {
        const startMs = tap.clock.monotonicMs();
        await expect(client.put(`{t}${i}`, 'v', { timeoutMs })).rejects.toMatchObject({ code: 'outcome_unknown' });
        expect(tap.clock.monotonicMs() - startMs).toBeCloseTo(timeoutMs);
      }),
    );
  }),
);

test('hanging requests hold up neither another shard nor later calls', { tags: 'slow' }, () =>
  simulate(async ({ cluster, client, tap }) => {
    const [stuck, healthy] = [1, 2].map((shard) => KEYS.filter((key) => ownerOf(mapOf(cluster), key) === shard));
    const startMs = tap.clock.monotonicMs();
    const allHang = hangRequests(tap, stuck![0]!, 3);
    for (let round = 0; round < 3; round++) {
      void putAll(client, stuck);
      await putAll(client, healthy);
    }
    await allHang;
    await putAll(client, stuck!.slice(1));
    expect(tap.clock.monotonicMs() - startMs).toBeLessThan(500);
  }),
);

test('keeps batches large when responses are slow and calls begin at different times', { tags: 'slow' }, () =>
  simulate(async ({ client, tap, sleep }) => {
    tap.intercept = (_, forward) => sleep(60).then(forward);
    const rounds = 20;
    const caller = async (key: string, delayMs: number) => {
      await sleep(delayMs);
      for (let round = 0; round < rounds; round++) await client.get(key);
    };
    await Promise.all(keysNamed('{t}', 60).map(caller));
    expect(tap.sent.length).toBeLessThan(3 * rounds);
  }),
);

test('sends the repeated keys of a large batch with the next one, even if the first hangs', () =>
  simulate(async ({ client, tap }) => {
    const keys = keysNamed('{t}', 20);
    const startMs = tap.clock.monotonicMs();
    const firstHangs = hangRequests(tap, keys[1]!, 1);
    void putAll(client, keys);
    const repeated = client.put(keys[0]!, 'again');
    await firstHangs;
    await Promise.all([repeated, client.put('{t}later', 'v')]);
    expect(tap.clock.monotonicMs() - startMs).toBeLessThan(500);
    expect(pathsOf(tap)).toEqual(['/v1/batch', '/v1/batch']);
  }));
