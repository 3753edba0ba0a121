/** `log.consume()`: each entry takes effect once, and a trim waits for the consumers. */
import { expect, test } from 'vitest';
import type { EntryHandler, QuorateClient } from '../../../src/kv/client/index.ts';
import { loseResponse, simulate } from '../client/tapped-client.ts';
import { fill, LOG, upTo, valuesOf } from './helpers.ts';

const ONCE = { follow: false };
const add: EntryHandler = ({ value }, tx) => tx.incr('sum', Number(`${value}`));
const sumOf = async (client: QuorateClient) => (await client.getJson('sum'))?.value;
const total = (length: number) => (length * (length + 1)) / 2;

test('applies each entry once with two instances, lost responses and an outage', () =>
  simulate(async ({ client, other, tap, sleep }) => {
    await fill(other, 1_200);
    const stop = new AbortController();
    const options = { signal: stop.signal, timeoutMs: 1_000 };
    const running = Promise.allSettled([client, other].map((each) => each.log(LOG).consume('sum', add, options)));
    while ((await sumOf(other)) === undefined) await sleep(1);
    let lost = 0;
    // Every commit of one instance is applied, and then ends with an unknown outcome.
    tap.intercept = (request, forward) =>
      request.url.includes('/v1/txn') ? loseResponse(request, forward).finally(() => lost++) : forward();
    // The other instance may win every race for a while, so entries keep coming until enough commits are lost.
    let rounds = 0;
    for (; lost < 10; rounds++) await fill(other, 300).then(() => sleep(100));
    tap.intercept = null;
    await fill(other, 10);
    while ((await other.log(LOG).info()).consumers[0]!.lag > 0) await sleep(100);
    stop.abort('enough');
    expect(await running).toMatchObject([{ reason: 'enough' }, { reason: 'enough' }]);
    expect(await sumOf(other)).toBe(total(1_200) + rounds * total(300) + total(10));
  }));

test('commits many entries at once, and fewer if they do not fit one transaction', () =>
  simulate(async ({ client, tap }) => {
    await fill(client, 40);
    tap.sent.length = 0;
    await client.log(LOG).consume('sum', add, ONCE);
    expect([await sumOf(client), tap.sent.filter(({ url }) => url.includes('/v1/txn')).length]).toEqual([total(40), 2]);
    const manyKeys: EntryHandler = ({ position }, tx) => {
      for (const number of upTo(60)) tx.incr(`{keys}/${position}/${number}`);
    };
    await client.log(LOG).consume('keys', manyKeys, ONCE);
    expect(await client.count({ prefix: '{keys}/' })).toBe(2_400);
    await client.log(LOG).consume('tags', ({ value }, tx) => tx.append(`{tag${Number(`${value}`) % 2}}`, value), ONCE);
    expect(await valuesOf(client.log('{tag0}'))).toEqual(upTo(20).map((number) => `${2 * number}`));
  }));

test('stops at the entry whose handler or whose write fails, and continues there', () =>
  simulate(async ({ client }) => {
    const log = client.log(LOG);
    await fill(client, 10);
    const failing: EntryHandler = (entry, tx) => {
      add(entry, tx);
      if (entry.position === '4') throw new Error('poison');
    };
    await expect(log.consume('sum', failing)).rejects.toThrow('poison');
    expect([await sumOf(client), (await log.info()).consumers]).toEqual([6, [{ name: 'sum', position: '3', lag: 7 }]]);
    const bounded: EntryHandler = ({ value }, tx) => tx.incr('sum', Number(`${value}`), { max: total(7) });
    await expect(log.consume('sum', bounded)).rejects.toMatchObject({
      code: 'out_of_range',
      key: 'sum',
      detail: expect.stringContaining('entry 8'),
    });
    expect(await sumOf(client)).toBe(total(7));
    await log.consumeJson<number>('sum', ({ value }, tx) => tx.incr('sum', value), ONCE);
    expect(await sumOf(client)).toBe(total(10));
  }));

test('trims only up to the slowest consumer, unless it is forced', () =>
  simulate(async ({ client }) => {
    const log = client.log(LOG);
    await fill(client, 4);
    await log.consume('slow', add, ONCE);
    await fill(client, 6);
    await log.consume('fast', () => {}, ONCE);
    const holders: string[] = [];
    const onHeld = (name: string) => holders.push(name);
    expect([await log.trim(3, { onHeld }), await log.trim(99, { onHeld }), holders]).toEqual([2, 2, ['slow']]);
    expect(await log.trim(8, { force: true })).toBe(3);
    await expect(log.consume('slow', add)).rejects.toMatchObject({ code: 'log_truncated', resumeAfter: '7' });
    // A consumer that cannot start must not hold up later trims.
    await expect(log.consume('new', add)).rejects.toMatchObject({ code: 'log_truncated' });
    expect([await log.deleteConsumer('slow'), await log.deleteConsumer('new')]).toEqual([true, false]);
    await log.consume('slow', add, { after: 'oldest', ...ONCE });
    expect([await sumOf(client), await log.trim(99)]).toEqual([total(4) + 4 + 5 + 6, 3]);
  }));

test('does not report the entries as lost that were trimmed after another instance had processed them', () =>
  simulate(async ({ client, other, tap, sleep }) => {
    const isLogRead = ({ url }: { url: string }) => url.includes('/v1/logs/');
    /** Lets the other instance get ahead just before this one reads the log. */
    async function overtake() {
      await fill(other, 2);
      await other.log(LOG).consume('sum', add, ONCE);
      await other.log(LOG).trim(99);
    }
    // Neither instance has a stored position yet.
    tap.intercept = (request, forward) => {
      if (!isLogRead(request)) return forward();
      tap.intercept = null;
      return overtake().then(forward);
    };
    await client.log(LOG).consume('sum', add, ONCE);

    // The stored position is unavailable just when it would explain the gap.
    function overtakeBeforeOutage(failures: number) {
      tap.intercept = (request, forward) => {
        if (!isLogRead(request)) return forward();
        tap.intercept = (next, pass) => {
          if (isLogRead(next) && failures-- === 1) tap.intercept = null;
          return isLogRead(next) ? pass() : Promise.reject(new Error('reset'));
        };
        return overtake().then(forward);
      };
    }
    const options = { timeoutMs: 1_000 };
    overtakeBeforeOutage(0);
    await expect(client.log(LOG).consume('sum', add, { ...ONCE, ...options })).rejects.toMatchObject({
      code: 'unavailable',
    });
    overtakeBeforeOutage(1);
    const following = client.log(LOG).consume('sum', () => Promise.reject(new Error('next entry')), options);
    const ending = expect(following).rejects.toThrow('next entry');
    await sleep(3_000);
    await fill(other, 1);
    await ending;
    expect(await sumOf(other)).toBe(3 * total(2));
  }));

test('registers before its first entry, fails once it is deleted, and ends when the client is closed', () =>
  simulate(async ({ client, other, sleep }) => {
    await fill(client, 2);
    const ends = Promise.allSettled(['a', 'b'].map((name) => other.log(LOG).consume(name, add, { after: 'latest' })));
    await sleep(300);
    expect((await client.log(LOG).info()).consumers).toMatchObject([{ position: '2' }, { position: '2' }]);
    await client.log(LOG).deleteConsumer('a');
    await fill(client, 1);
    await sleep(300);
    other.close();
    expect(await ends).toMatchObject([{ reason: { code: 'key_not_found' } }, { status: 'fulfilled' }]);
    expect(await sumOf(client)).toBe(1);
    for (const name of ['', 'a/b', '\ud800']) await expect(client.log(LOG).consume(name, add)).rejects.toThrow('name');
  }));
