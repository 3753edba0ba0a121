/** Conflicting calls of `transact()` and `update()`, within one client and across clients. */
import { expect, test } from 'vitest';
import type { CallOptions, QuorateClient } from '../../../src/kv/client/index.ts';
import { simulate, TappedClient } from './tapped-client.ts';

const times = <T>(length: number, call: (i: number) => Promise<T>) =>
  Promise.all(Array.from({ length }, (_, i) => call(i)));
const numberAt = async (client: QuorateClient, key: string) => (await client.getJson<number>(key))?.value;
const never = () => new Promise<never>(() => {});

/** Adds one to each key. `during` runs between the reads and the commit, and gets the number of earlier runs. */
function add(client: QuorateClient, keys: string[], during?: (run: number) => unknown, options?: CallOptions) {
  let runs = 0;
  return client.transact(async (tx) => {
    for (const key of keys) tx.putJson(key, ((await tx.getJson<number>(key))?.value ?? 0) + 1);
    await during?.(runs++);
  }, options);
}

test('completes a queue that outlasts the default timeout, with one commit per call', () =>
  simulate(async ({ client, tap, sleep }) => {
    let runs = 0;
    const work = () => sleep(50).then(() => runs++);
    await times<unknown>(500, (i) =>
      i % 2 ? add(client, ['k', `own${i}`], work) : client.updateJson<number>('k', (n = 0) => work().then(() => n + 1)),
    );
    expect([await numberAt(client, 'k'), runs]).toEqual([500, 999]);
    expect(tap.sent.filter(({ url }) => url.includes('/txn'))).toHaveLength(250);
  }));

test.each(['call', 'client'])('counts the wait towards a timeout that is set for the %s', (level) =>
  simulate(async ({ cluster, sleep }) => {
    const options = { timeoutMs: 1_000 };
    const { client, clock } = new TappedClient(cluster, level === 'client' ? options : {});
    const startMs = clock.monotonicMs();
    const codes = await times(50, () =>
      add(client, ['k'], () => sleep(100), level === 'call' ? options : {}).then(
        () => 'ok',
        ({ code }) => code,
      ),
    );
    expect(clock.monotonicMs() - startMs).toBeLessThan(1_300);
    expect(new Set(codes)).toEqual(new Set(['ok', 'precondition_failed']));
    expect(await numberAt(client, 'k')).toBe(codes.filter((code) => code === 'ok').length);
  }),
);

test('fails a whole queue after the default timeout if no call completes', () =>
  simulate(async ({ client, other, tap }) => {
    const startMs = tap.clock.monotonicMs();
    const codes = await times(50, () => add(client, ['k'], () => other.incr('k')).catch(({ code }) => code));
    expect(new Set(codes)).toEqual(new Set(['precondition_failed']));
    expect(tap.clock.monotonicMs() - startMs).toBeLessThan(10_500);
  }));

test('does not deadlock on keys in opposite orders', () =>
  simulate(async ({ client }) => {
    await times(90, (i) => add(client, [...['ab', 'ba', 'bc', 'cb', 'ca', 'ac'][i % 6]!]));
    expect(await times(3, (i) => numberAt(client, 'abc'[i]!))).toEqual([60, 60, 60]);
  }));

test('completes functions that wait for a nested call on their own key', () =>
  simulate(async ({ client }) => {
    await times(10, () => add(client, ['k'], (run) => run < 2 && client.updateJson<number>('k', (n = 0) => n)));
    expect(await numberAt(client, 'k')).toBe(10);
  }));

test('completes functions whose nested calls read their key and conflict with each other', () =>
  simulate(async ({ client }) => {
    const log = () => client.transact(async (tx) => tx.putJson('log', [await tx.get('k'), await tx.get('log')].length));
    await times(20, () => add(client, ['k'], log));
    expect(await numberAt(client, 'k')).toBe(20);
  }));

test('passes any number of hung functions within two seconds', () =>
  simulate(async ({ client, tap, sleep }) => {
    void times(40, () => add(client, ['k'], (run) => run > 0 && never()));
    await sleep(200);
    const startMs = tap.clock.monotonicMs();
    await add(client, ['k']);
    expect(tap.clock.monotonicMs() - startMs).toBeLessThan(2_200);
  }));

test('gives slow functions turns that are long enough', () =>
  simulate(async ({ client, sleep }) => {
    await times(12, () => add(client, ['k'], () => sleep(1_500)));
    expect(await numberAt(client, 'k')).toBe(12);
  }));

test('runs calls that only read a common key in parallel, also after it has changed', () =>
  simulate(async ({ client, other, sleep }) => {
    let running = 0;
    const peaks = [0, 0];
    void sleep(300).then(() => other.put('config', ''));
    await times(10, (i) =>
      client.transact(async (tx) => {
        const round = (await tx.get('config')) ? 1 : 0;
        peaks[round] = Math.max(peaks[round]!, ++running);
        await sleep(900);
        running--;
        tx.put(`own${i}`, '');
      }),
    );
    expect(peaks).toEqual([10, 10]);
  }));

test('ends a wait at once on a signal and on close', () =>
  simulate(async ({ client, tap, sleep }) => {
    // One of two calls conflicts, and then keeps the turn in its second run.
    await new Promise<void>((onTurn) => {
      void times(2, () => add(client, ['k'], (run) => run > 0 && Promise.resolve(onTurn()).then(never)));
    });
    const stop = new AbortController();
    const [aborted, closed] = [add(client, ['k'], undefined, { signal: stop.signal }), add(client, ['k'])];
    await sleep(200);
    const startMs = tap.clock.monotonicMs();
    stop.abort('stopped');
    await expect(aborted).rejects.toBe('stopped');
    client.close();
    await expect(closed).rejects.toMatchObject({ name: 'AbortError' });
    expect(tap.clock.monotonicMs() - startMs).toBeLessThan(50);
  }));

test('lets a slower client through a stream of turns', () =>
  simulate(async ({ client, other, sleep }) => {
    let isDone = false;
    const stream = times(4, async () => {
      while (!isDone) await add(client, ['k'], () => sleep(20));
    });
    for (let i = 0; i < 8; i++) await add(other, ['k'], () => sleep(100));
    isDone = true;
    await stream;
  }));

test('fails no call of eight clients on a slow cluster', () =>
  simulate(async ({ cluster, client }) => {
    cluster.network.delayOfMs = () => 80;
    const clients = Array.from({ length: 8 }, () => new TappedClient(cluster).client);
    await times(97, (i) => add(clients[i % 8]!, ['k']));
    expect(await numberAt(client, 'k')).toBe(97);
  }));
