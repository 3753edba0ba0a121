/** Equal increments of one key in `client.batch` share commits, and still return their results in order. */
import { expect, test } from 'vitest';
import { type HttpRequest, type IncrOptions, OutcomeUnknown } from '../../../src/kv/client/index.ts';
import { problem } from '../../kv/client/fake-cluster.ts';
import { loseResponse, simulate } from './tapped-client.ts';

const increments = (count: number, options: IncrOptions & { by?: number } = {}) =>
  Array.from({ length: count }, () => ({ op: 'incr', key: 'k', ...options }) as const);

const upTo = (count: number): bigint[] => Array.from({ length: count }, (_, i) => BigInt(i + 1));

/** Returns the value of each result, or the code of its error. */
const valuesOf = (results: readonly PromiseSettledResult<{ value: bigint }>[]): unknown[] =>
  results.map((result) => (result.status === 'fulfilled' ? result.value.value : result.reason.code));

const isUnordered = ({ url }: HttpRequest): boolean => url.includes('ordered=false');

test('sends equal increments in few requests, and applies each as a write of its own', () =>
  simulate(async ({ client, tap }) => {
    const results = await client.batch(increments(200));
    expect(valuesOf(results)).toEqual(upTo(200));
    expect(tap.sent.length).toBeLessThan(20);
    expect(await client.get('k')).toMatchObject({ version: 200 });
  }));

test('returns the results in order although responses are lost and retries overtake each other', () =>
  simulate(async ({ client, tap }) => {
    tap.intercept = async (request, forward) => {
      if (isUnordered(request)) return problem(503, 'no_leader');
      return tap.sent.length % 7 === 0 ? loseResponse(request, forward) : forward();
    };
    expect(valuesOf(await client.batch(increments(100)))).toEqual(upTo(100));
  }));

test('keeps the order between different operations on the key', () =>
  simulate(async ({ client, tap }) => {
    tap.interceptOnce(async () => problem(503, 'no_leader'));
    const results = await client.batch([...increments(2), ...increments(2, { by: 10 }), ...increments(2, { max: 23 })]);
    expect(valuesOf(results)).toEqual([1n, 2n, 12n, 22n, 23n, 'out_of_range']);
  }));

test('repeats a rejected increment after those that have succeeded', () =>
  simulate(async ({ client, other, tap }) => {
    await client.put('k', 'text');
    tap.interceptOnce(async (_, forward) => {
      const response = await forward();
      await other.put('k', '0');
      return response;
    });
    expect(valuesOf(await client.batch(increments(20)))).toEqual(upTo(20));
  }));

test('reports an increment with an unknown outcome first, and does not apply it twice', () =>
  simulate(async ({ client, tap }) => {
    let lostKey: string | undefined;
    tap.intercept = async (request, forward) => {
      if (isUnordered(request)) return problem(503, 'no_leader');
      lostKey ??= request.headers['Idempotency-Key'];
      return request.headers['Idempotency-Key'] === lostKey ? loseResponse(request, forward) : forward();
    };
    const [first, ...rest] = await client.batch(increments(5), { timeoutMs: 2_000 });
    expect(first).toMatchObject({ reason: expect.any(OutcomeUnknown) });
    expect(rest.map(({ status }) => status)).toEqual(Array(4).fill('fulfilled'));
    expect(`${(await client.get('k'))?.value}`).toBe('5');
  }));

test.for<IncrOptions>([{ idempotencyKey: false }, { timeoutMs: 400 }])(
  'sends increments with %o one by one',
  (options) =>
    simulate(async ({ client, tap }) => {
      // Waits until the new cluster serves the key, which can take longer than the short timeout.
      await client.get('k');
      let inFlight = 0;
      let mostInFlight = 0;
      tap.intercept = (_, forward) => {
        mostInFlight = Math.max(mostInFlight, ++inFlight);
        return forward().finally(() => inFlight--);
      };
      expect(valuesOf(await client.batch(increments(5, options)))).toEqual(upTo(5));
      expect(mostInFlight).toBe(1);
    }),
);
