/** `snapshots()` on a simulated cluster. */
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { NotSent, type QuorateClient, type Snapshot } from '../../../src/kv/client/index.ts';
import { Participant } from '../../../src/kv/data/txn/participant.ts';
import { keyOn } from '../txn/helpers.ts';
import { simulate, type TappedClient } from './tapped-client.ts';

const prefix = 'c/';
const TOO_LARGE = { code: 'value_too_large', message: expect.stringContaining('1000 keys and 4 MiB') };

async function nextOf(states: AsyncGenerator<Snapshot, void, void>): Promise<Record<string, string>> {
  const state = (await states.next()).value!;
  return Object.fromEntries([...state].map(([key, { value }]) => [key, `${value}`]));
}

const readsOf = ({ sent }: TappedClient): number => sent.filter(({ url }) => url.includes('/v1/kv')).length;

function putAll(client: QuorateClient, keys: readonly string[], value: string) {
  const txn = client.txn();
  for (const key of keys) txn.put(key, value);
  return txn.commit();
}

test('yields the first state at once, and one after each transaction, revocation, expiry and delete', () =>
  simulate(async ({ client }) => {
    const states = client.snapshots({ prefix });
    expect(await nextOf(states)).toEqual({});
    const lease = await client.grantLease();
    const second = nextOf(states);
    await client.txn().put('c/a', '1', { lease }).put('c/b', '2', { ttl: '1s' }).put('c/c', '3').put('d', '').commit();
    expect(await second).toEqual({ 'c/a': '1', 'c/b': '2', 'c/c': '3' });
    await client.revokeLease(lease);
    expect(await nextOf(states)).toEqual({ 'c/b': '2', 'c/c': '3' });
    expect(await nextOf(states)).toEqual({ 'c/c': '3' });
    await client.delete('c/c');
    expect(await nextOf(states)).toEqual({});
  }));

describe('snapshots', { tags: 'slow' }, () => {
  test('parses JSON, and keeps keys apart that are not UTF-8', () =>
    simulate(async ({ client }) => {
      await client.txn().putJson('é', [1]).putJson(Buffer.of(0xfe), 2).putJson(Buffer.of(0xff), 3).commit();
      const state = (await client.snapshotsJson({ prefix: '' }).next()).value!;
      expect([state.size, state.get('é')?.value]).toEqual([3, [1]]);
    }));

  test('reads nothing for a slow consumer or an idle prefix, and skips to the latest state', () =>
    simulate(async ({ client, other, tap, sleep }) => {
      const states = client.snapshots({ prefix });
      await states.next();
      for (let i = 0; i < 20; i++) await other.put('c/a', 'x'.repeat(5_000));
      await other.put('c/a', 'last');
      await sleep(20_000);
      expect(await nextOf(states)).toEqual({ 'c/a': 'last' });
      expect(await Promise.race([states.next(), sleep(20_000)])).toBeUndefined();
      expect(readsOf(tap)).toBe(2);
    }));

  test('does not miss a change during a list', () =>
    simulate(async ({ client, other, tap, sleep }) => {
      const states = client.snapshots({ prefix });
      await states.next();
      tap.interceptOnce((_, forward) => forward().finally(() => other.put('c/a', '2').then(() => sleep(500))));
      await other.put('c/a', '1');
      expect([await nextOf(states), await nextOf(states)]).toEqual([{ 'c/a': '1' }, { 'c/a': '2' }]);
    }));

  test('keeps yielding whole states of a busy prefix, with at most 50 lists per second', () =>
    simulate(async ({ cluster, client, other, tap }) => {
      const keys = [1, 2].map((shard) => keyOn(cluster, shard, prefix));
      const startMs = cluster.scheduler.nowMs;
      let [written, yielded] = [0, 0];
      const write = async () => {
        while (yielded < 20) await putAll(other, keys, `${written++}`);
      };
      await putAll(other, keys, 'first');
      const writing = Promise.all([write(), write(), write(), write()]);
      for (const states = client.snapshots({ prefix }); yielded < 20; yielded++)
        expect(new Set(Object.values(await nextOf(states))).size).toBe(1);
      await writing;
      expect(readsOf(tap)).toBeLessThanOrEqual(1 + (cluster.scheduler.nowMs - startMs) / 20);
    }));

  test.each(['/v1/watch', '/v1/kv'])('outlasts a failure of %s and a trimmed history, but not at its start', (path) =>
    simulate(async ({ cluster, client, other, tap, sleep }) => {
      cluster.watch.retentionMs = 1_000;
      const states = client.snapshots({ prefix, timeoutMs: 1_000 });
      await states.next();
      tap.intercept = ({ url }, forward) => (url.includes(path) ? Promise.reject(new NotSent('down')) : forward());
      cluster.kill(new URL(tap.sent[0]!.url).hostname);
      const next = nextOf(states);
      await other.put('c/a', '1');
      await expect(client.snapshots({ prefix }).next()).rejects.toMatchObject({ code: 'unavailable' });
      await sleep(10_000);
      expect([1, 2].map((shard) => cluster.shard(shard).history.bytes)).toEqual([0, 0]);
      tap.intercept = null;
      expect(await next).toEqual({ 'c/a': '1' });
    }),
  );

  test('does not mistake a page that ends at a locked key for the whole prefix, or for too large a prefix', () =>
    simulate(async ({ cluster, client, other, tap, sleep }) => {
      const keys = [1, 2].map((shard) => keyOn(cluster, shard, 'c/k'));
      const states = client.snapshots({ prefix });
      await states.next();
      // Delaying the end of the transaction keeps its key on the second shard locked.
      const unlocked = sleep(20_000);
      const { release } = Participant.prototype;
      const delayed = vi.spyOn(Participant.prototype, 'release');
      delayed.mockImplementation(function (this: Participant, ...args) {
        return unlocked.then(() => release.apply(this, args));
      });
      onTestFinished(() => delayed.mockRestore());
      await putAll(other, keys, '1');
      expect(Object.values(await nextOf(states))).toEqual(['1', '1']);
      expect(tap.sent.some(({ url }) => url.includes('consistency=stale'))).toBe(true);
    }));

  test.each([
    ['keys', 1_000, 1],
    ['bytes', 4, 1_000_000],
  ])('fails when the prefix outgrows a page by %s', (_, length, bytes) =>
    simulate(async ({ client }) => {
      const value = 'x'.repeat(bytes);
      await client.batch(Array.from({ length }, (_, i) => ({ op: 'put', key: prefix + i, value })));
      const states = client.snapshots({ prefix });
      expect((await states.next()).value!.size).toBe(length);
      await client.put('c/more', value);
      await expect(states.next()).rejects.toMatchObject(TOO_LARGE);
      await expect(client.snapshots({ prefix }).next()).rejects.toMatchObject(TOO_LARGE);
    }),
  );

  describe.each(['idle', 'waiting', 'listing'])('while %s', (phase) => {
    test.each(['return', 'abort', 'close'])('ends its watch on %s', (ending) =>
      simulate(async ({ cluster, client, other, tap, sleep }) => {
        const stop = new AbortController();
        const states = client.snapshots({ prefix, signal: stop.signal });
        await states.next();
        tap.intercept = () => new Promise(() => {});
        if (phase !== 'waiting') await other.put('c/a', '');
        const pending = phase === 'idle' ? null : states.next();
        await sleep(500);
        if (ending === 'return') await states.return();
        else if (ending === 'abort') stop.abort('why');
        else client.close();
        expect(await (pending ?? states.next()).catch(String)).toEqual(ending === 'abort' ? 'why' : { done: true });
        while (cluster.nodes.some(({ watches }) => watches.watcherCount > 0)) await sleep(100);
      }),
    );
  });

  test('rejects a missing prefix, an aborted signal and a closed client', () =>
    simulate(async ({ client }) => {
      expect(() => client.snapshots({} as never)).toThrow('prefix: expected string');
      await expect(client.snapshots({ prefix, signal: AbortSignal.abort('why') }).next()).rejects.toBe('why');
      client.close();
      await expect(client.snapshots({ prefix }).next()).rejects.toThrow('the client was closed');
    }));
});
