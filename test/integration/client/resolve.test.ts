/** Settling an unknown outcome of `transact()` or `update()`. */
import { describe, expect, test } from 'vitest';
import { NotSent, OutcomeUnknown, type QuorateClient } from '../../../src/kv/client/index.ts';
import { loseResponse, simulate, type TappedClient } from './tapped-client.ts';

const options = { timeoutMs: 500 };
const CALLS = {
  update: (client: QuorateClient) => client.updateJson<number>('n', (n = 0) => n + 1, options),
  transact: (client: QuorateClient) =>
    client.transact(async (tx) => {
      await tx.get('n');
      for (const key of 'abcn') tx.incr(key);
    }, options),
};
const loseRequest = () => Promise.reject(new Error('reset'));

describe.each(Object.entries(CALLS))('%s', (_, call) => {
  async function unknownAfter(
    tap: TappedClient,
    lose: typeof loseResponse,
    run: () => Promise<unknown> = () => call(tap.client),
  ) {
    tap.intercept = (request, forward) => (request.method === 'GET' ? forward() : lose(request, forward));
    const error = await run().catch((thrown) => thrown);
    tap.intercept = null;
    expect(error).toBeInstanceOf(OutcomeUnknown);
    return error as OutcomeUnknown;
  }

  test.each([
    ['was applied and then overwritten', loseResponse, 10, true, 11],
    ['was lost', loseRequest, 0, true, 1],
    ['was lost and is now outdated', loseRequest, 10, false, 10],
  ])('settles a commit that %s', { tags: 'slow' }, (_, lose, added, applied, value) =>
    simulate(async ({ tap, other }) => {
      const { resolve } = await unknownAfter(tap, lose);
      if (added > 0) await other.incr('n', added);
      expect(await Promise.all([resolve!(), resolve!()])).toEqual([applied, applied]);
      expect(await other.getJson('n')).toMatchObject({ value });
    }),
  );

  test('stays unknown while the cluster is unreachable', () =>
    simulate(async ({ tap }) => {
      const { resolve } = await unknownAfter(tap, loseResponse);
      tap.intercept = () => Promise.reject(new NotSent('refused'));
      await expect(resolve!(options)).rejects.toMatchObject({ name: 'OutcomeUnknown', resolve });
      tap.intercept = null;
      expect(await resolve!()).toBe(true);
    }));

  test('trusts no response and sends nothing once the record may have expired', { tags: 'slow' }, () =>
    simulate(async ({ tap }) => {
      const { resolve } = await unknownAfter(tap, loseResponse);
      tap.interceptOnce((_, forward) => forward().finally(() => tap.clock.jumpWall(480_000)));
      tap.sent.length = 0;
      for (let i = 0; i < 2; i++)
        await expect(resolve!()).rejects.toMatchObject({ name: 'OutcomeUnknown', resolve: null });
      expect(tap.sent).toHaveLength(1);
    }),
  );

  test('does not offer the outcome of a nested call as that of the outer one', { tags: 'slow' }, () =>
    simulate(async ({ tap, client }) => {
      const nested = () => client.transact<unknown>(() => call(client));
      expect((await unknownAfter(tap, loseResponse, nested)).resolve).toBeNull();
    }),
  );
});
