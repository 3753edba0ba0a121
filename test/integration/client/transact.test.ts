/** `transact()`, and the client's options for expiry, on a simulated cluster. */
import { expect, test } from 'vitest';
import type { QuorateClient, TransactScope } from '../../../src/kv/client/index.ts';
import { loseResponse, simulate, TappedClient } from './tapped-client.ts';

const numberAt = async (tx: TransactScope, key: string) => (await tx.getJson<number>(key))?.value ?? 0;
const textAt = async (client: QuorateClient, key: string) => (await client.get(key))?.value.toString() ?? null;
const aboutMs = (ms: number) => expect.closeTo(ms, -2.6);

test('loses no update and starves nobody on a busy key', { tags: 'slow' }, () =>
  simulate(async ({ cluster, client }) => {
    const count = async (own: QuorateClient) => {
      const seen: number[] = [];
      const add = async (tx: TransactScope) => {
        const next = (await numberAt(tx, 'a')) + 1;
        for (const key of ['a', 'b', 'c']) tx.putJson(key, next);
        return next;
      };
      while (seen.length < 8) seen.push(await own.transact(add));
      return seen;
    };
    const seen = await Promise.all(Array.from({ length: 24 }, () => count(new TappedClient(cluster).client)));
    expect(new Set(seen.flat()).size).toBe(192);
    expect(await textAt(client, 'c')).toBe('192');
  }),
);

test.each([
  ['created', null, (other: QuorateClient) => other.put('k', '2')],
  ['deleted', '1', (other: QuorateClient) => other.delete('k')],
  ['replaced by the same value', '1', (other: QuorateClient) => other.delete('k').then(() => other.put('k', '1'))],
  ['expired', '1', (other: QuorateClient) => other.touch('k', new Date(1))],
])('runs again if a key that it only read was %s', { tags: 'slow' }, (_, before, change) =>
  simulate(async ({ client, other }) => {
    if (before !== null) await client.put('k', before);
    let runs = 0;
    await client.transact(async (tx) => {
      const copy = await numberAt(tx, 'k');
      if (runs++ === 0) await change(other);
      expect(await numberAt(tx, 'k')).toBe(copy);
      tx.putJson('copy', copy);
      tx.incr('commits');
    });
    const now = (await textAt(client, 'k')) ?? '0';
    expect([runs, await textAt(client, 'copy'), await textAt(client, 'commits')]).toEqual([2, now, '1']);
  }),
);

test.each(['returns', 'throws', 'cannot parse'])(
  'discards a run that %s after inconsistent reads',
  { tags: 'slow' },
  (ending) =>
    simulate(async ({ client, other }) => {
      let runs = 0;
      const total = await client.transact(async (tx) => {
        const a = await numberAt(tx, 'a');
        if (runs++ === 0) await other.txn().incr('a', -5).incr('b', 5).commit();
        const parse = (b: unknown) => (ending === 'cannot parse' && b !== -a ? JSON.parse('') : b) as number;
        const sum = a + (await tx.getJson('b', { parse }))!.value;
        if (ending === 'throws' && sum !== 0) throw new Error('money has appeared');
        return sum;
      });
      expect([total, runs]).toEqual([0, 2]);
    }),
);

test('throws an error that follows consistent reads, writes nothing, and ends the scope', { tags: 'slow' }, () =>
  simulate(async ({ client }) => {
    const scopes: TransactScope[] = [];
    const error = new Error('sold out');
    const failing = client.transact(async (tx) => {
      scopes.push(tx);
      await Promise.all([tx.get('a'), tx.get('b')]);
      tx.put('a', '1');
      throw error;
    });
    await expect(failing).rejects.toBe(error);
    expect([scopes.length, await client.get('a')]).toEqual([1, null]);
    expect(() => scopes[0]!.put('a', '1')).toThrow('has ended');
  }),
);

const WRITES: Record<string, (to: TransactScope | QuorateClient, key: string) => unknown> = {
  put: (to, key) => to.put(key, '10', { ttl: '2h', contentType: 'a/b' }),
  keep: (to, key) => to.put(key, '20', { ttl: 'keep' }),
  delete: (to, key) => to.delete(key),
  incr: (to, key) => to.incr(key, 3, { ttl: '3h' }),
  touch: (to, key) => to.touch(key, '4h'),
  persist: (to, key) => to.touch(key, 'none'),
};

test('gives any two writes of a key the effect that they have one by one, and reads it back', { tags: 'slow' }, () =>
  simulate(async ({ client }) => {
    const names = Object.keys(WRITES);
    const cases = ['new', 'old'].flatMap((age) => names.flatMap((a) => names.map((b) => [age, a, b] as const)));
    const check = async ([age, ...writes]: (typeof cases)[number]) => {
      const [merged, single] = ['merged', 'single'].map((way) => [way, age, ...writes].join('/')) as [string, string];
      if (age === 'old') for (const key of [merged, single]) await client.put(key, '1', { ttl: '1h' });
      for (const name of writes) await WRITES[name]!(client, single);
      const readBack = await client.transact((tx) => {
        for (const name of writes) WRITES[name]!(tx, merged);
        return tx.get(merged);
      });
      const [actual, expected] = (await client.snapshot([merged, single])).map(
        (found) =>
          found && {
            value: found.value,
            contentType: found.contentType,
            hours: Math.round((found.expiresInMs ?? 0) / 3.6e6),
          },
      );
      expect([merged, actual]).toEqual([merged, expected]);
      expect(expected && readBack && { ...expected, ...readBack }).toEqual(expected);
    };
    await Promise.all(cases.map(check));
  }),
);

test('reads nothing for writes that do not depend on the key, and validates no single read', { tags: 'slow' }, () =>
  simulate(async ({ client, tap }) => {
    await client.transact((tx) => {
      tx.incr('a');
      tx.put('b', '1');
      tx.incr('b');
    });
    expect(await client.transact((tx) => numberAt(tx, 'b'))).toBe(2);
    expect(tap.sent.map(({ method }) => method)).toEqual(['POST', 'GET']);
  }),
);

test('applies a commit once if its response is lost, and does not run again after an unknown outcome', () =>
  simulate(async ({ client, other, tap }) => {
    let runs = 0;
    const add = (lose: () => void) => async (tx: TransactScope) => {
      runs++;
      tx.putJson('n', (await numberAt(tx, 'n')) + 1);
      lose();
    };
    await client.transact(add(() => tap.interceptOnce(loseResponse)));
    const unknown = client.transact(
      add(() => (tap.intercept = loseResponse)),
      { timeoutMs: 2_000 },
    );
    await expect(unknown).rejects.toMatchObject({ name: 'OutcomeUnknown', retryable: false });
    expect([runs, await textAt(other, 'n')]).toEqual([2, '2']);
  }));

test('gives up at its timeout or signal, having written nothing', { tags: 'slow' }, () =>
  simulate(async ({ client, other, sleep }) => {
    const conflicting = async (tx: TransactScope) => {
      await tx.get('k');
      await other.incr('k');
      tx.put('never', '');
    };
    await expect(client.transact(conflicting, { timeoutMs: 500 })).rejects.toMatchObject({
      code: 'precondition_failed',
    });
    const stop = new AbortController();
    void sleep(300).then(() => stop.abort('stopped'));
    await expect(client.transact(conflicting, { signal: stop.signal })).rejects.toBe('stopped');
    await expect(client.transact(() => new Promise(() => {}), { signal: stop.signal })).rejects.toBe('stopped');
    expect(await client.get('never')).toBeNull();
  }),
);

test('reads and writes 1,000 keys, and rejects one more', { tags: 'slow' }, () =>
  simulate(async ({ client }) => {
    const keys = Array.from({ length: 1_000 }, (_, i) => `k${i}`);
    const addTo = (some: string[]) =>
      client.transact((tx) => Promise.all(some.map(async (key) => tx.putJson(key, (await numberAt(tx, key)) + 1))));
    const watch = client.watch({ prefix: 'k' });
    await watch.next();
    await addTo(keys);
    const watched = new Set<string>();
    for await (const event of watch) if ('key' in event && watched.add(`${event.key}`).size === keys.length) break;
    await expect(addTo([...keys, 'more'])).rejects.toThrow('at most 1000 keys');
    expect(new Set((await client.snapshot(keys)).map((found) => `${found?.value}`))).toEqual(new Set('1'));
  }),
);

test('slow updates do not move an expiry', { tags: 'slow' }, () =>
  simulate(async ({ client, sleep, tap }) => {
    await client.put('k', '', { ttl: '2s' });
    const endMs = tap.clock.monotonicMs() + 2_000;
    for (let i = 0; i < 5; i++) await client.update('k', () => sleep(200).then(() => 'v'));
    expect(await client.get('k')).toMatchObject({ expiresInMs: aboutMs(endMs - tap.clock.monotonicMs()) });
    await client.update('k', () => 'v', { expiresAt: tap.clock.wallMs() + 5_000 });
    expect(await client.get('k')).toMatchObject({ expiresInMs: aboutMs(5_000) });
    await client.update('k', () => 'v', { ttl: 'none' });
    expect(await client.get('k')).toMatchObject({ expiresInMs: null });
  }),
);

test('an update, and merged writes that keep the expiry, leave a key on its lease', () =>
  simulate(async ({ cluster, client }) => {
    const send = (method: 'POST' | 'PUT' | 'DELETE', path: string, body = '') =>
      cluster.http.send({
        method,
        url: `http://n1/v1/${path}`,
        headers: {},
        body: Buffer.from(body),
        timeoutMs: 9_000,
      });
    const { id } = JSON.parse(String((await send('POST', 'leases', '{"ttl":"1m"}')).body));
    await send('PUT', `kv/k?lease=${id}`, '1');
    await client.update('k', (old) => `${old}0`);
    await client.transact((tx) => {
      tx.incr('k');
      tx.incr('k');
    });
    expect(await textAt(client, 'k')).toBe('12');
    await send('DELETE', `leases/${id}`);
    expect(await client.get('k')).toBeNull();
  }));

test('sets times of expiry alone, in a batch and in a transaction', () =>
  simulate(async ({ cluster, client, tap, sleep }) => {
    // A leader that has just started delays such writes by up to a second, until it has measured the Unix time.
    while (!cluster.nodes.every(({ clusterClock }) => clusterClock.hasUnixTime)) await sleep(10);
    const inMs = (ms: number) => new Date(tap.clock.wallMs() + ms);
    expect(await client.incr('a', 1, { expiresAt: inMs(9_000) })).toMatchObject({ expiresInMs: aboutMs(9_000) });
    await client.batch([
      { op: 'touch', key: 'a', ttl: inMs(5_000) },
      { op: 'put', key: 'b', value: '1', expiresAt: inMs(7_000) },
    ]);
    const { results } = await client.txn().incr('a').incr('b').incr('c').commit();
    expect(results).toMatchObject([aboutMs(5_000), aboutMs(7_000), null].map((expiresInMs) => ({ expiresInMs })));
  }));

const STEPS = {
  get: (tx, key) => tx.get(key),
  getJson: (tx, key) => tx.getJson(key),
  pendingGet: (tx, key) => void tx.get(key),
  put: (tx, key) => tx.put(Buffer.from(key), '2', { ttl: undefined, contentType: 'a/b' }),
  putJson: (tx, key) => tx.putJson(key, 2),
  putNone: (tx, key) => tx.put(key, '2', { ttl: 'none' }),
  put2h: (tx, key) => tx.putJson(key, 2, { ttlMs: 7.2e6 }),
  touch3h: (tx, key) => tx.touch(key, '3h'),
  incr: (tx, key) => tx.incr(key),
  delete: (tx, key) => tx.delete(key),
} satisfies Record<string, (tx: TransactScope, key: string) => unknown>;

test.each(['ttl', 'lease', 'missing'] as const)(
  'keeps the expiry of a key that is read and written back: %s',
  { tags: 'slow' },
  (kind) =>
    simulate(async ({ client }) => {
      const lease = await client.grantLease({ ttl: '1h' });
      const kept = { ttl: 1, lease: lease.id, missing: 0 }[kind];
      // For each sequence of steps, the key's lease or its remaining hours afterwards.
      const expected = {
        'get put': kept,
        'getJson putJson': kept,
        'pendingGet put': kept,
        'get put putJson': kept,
        'get incr put incr': kept,
        'incr get put': kept,
        'get putNone': 0,
        'get put2h put': 2,
        'put2h get put': 2,
        'get touch3h put': kind === 'missing' ? 0 : 3,
        'get delete put': 0,
        'put get': 0,
      };
      const run = async (key: string) => {
        if (kind !== 'missing') await client.put(key, '1', kind === 'ttl' ? { ttl: '1h' } : { lease });
        await client.transact(async (tx) => {
          for (const step of key.split(' ')) await STEPS[step as keyof typeof STEPS](tx, key);
          // These keys are on different shards.
          for (const other of ['a', 'b']) tx.incr(other);
        });
        const found = (await client.get(key))!;
        return [key, found.lease ?? Math.round((found.expiresInMs ?? 0) / 3.6e6)];
      };
      expect(Object.fromEntries(await Promise.all(Object.keys(expected).map(run)))).toEqual(expected);
    }),
);
