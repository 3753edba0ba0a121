/** Logs in the client: appends, reading, following and trimming, on a simulated cluster. */
import { expect, test } from 'vitest';
import { type HttpSend, type Log, type LogReadOptions, LogTruncated } from '../../../src/kv/client/index.ts';
import { loseResponse, simulate, TappedClient } from './tapped-client.ts';

const LOG = '{t}/log';
const entryKey = (position: number): string => `${LOG}/${String(position).padStart(20, '0')}`;
const upTo = (length: number): number[] => Array.from({ length }, (_, index) => index + 1);
const fill = async (log: Log, length: number): Promise<void> => {
  await Promise.all(upTo(length).map(() => log.append('x')));
};

/** Returns the positions that a reader yields, followed by the `resumeAfter` of a truncation. */
async function positions(log: Log, options: LogReadOptions = {}, last = 0): Promise<(number | string)[]> {
  const seen: (number | string)[] = [];
  try {
    for await (const { position } of log.read(options)) {
      seen.push(Number(position));
      if (Number(position) === last) break;
    }
  } catch (error) {
    if (!(error instanceof LogTruncated && error.code === 'log_truncated')) throw error;
    seen.push(`resume after ${error.resumeAfter}`);
  }
  return seen;
}

test('appends once despite a lost response, and reads from any position', () =>
  simulate(async ({ client, tap }) => {
    const log = client.log(Buffer.from('\xff{t}\0', 'latin1'));
    expect(await positions(log)).toEqual([]);
    tap.interceptOnce(loseResponse);
    expect(await log.append(Buffer.of(0xff, 0))).toMatchObject({ position: '1' });
    await log.appendJson({ a: 1 });
    expect((await log.read().next()).value).toMatchObject({ position: '1', value: Buffer.of(0xff, 0) });
    expect((await log.readJson({ after: '1' }).next()).value).toMatchObject({ position: '2', value: { a: 1 } });
    expect(await positions(log, { after: 2n })).toEqual([]);
    await expect(positions(log, { after: 9 })).rejects.toMatchObject({ code: 'log_rewound' });
    for (const after of [-1, 1.5, '', 'x', 2 ** 60]) expect(() => log.read({ after })).toThrow('must be a position');
    expect(() => client.log('untagged')).toThrow('hash tag');
  }));

test('sends concurrent appends in one request and one round, and keeps the order of a batch', () =>
  simulate(async ({ client, tap, cluster }) => {
    const log = client.log(LOG);
    const timed = async (work: () => Promise<unknown>): Promise<number> => {
      const startMs = tap.clock.monotonicMs();
      await work();
      return tap.clock.monotonicMs() - startMs;
    };
    await Promise.all(cluster.nodes.flatMap(() => upTo(4).map((key) => client.get(`${key}`))));
    const oneMs = await timed(() => log.append('x'));
    tap.sent.length = 0;
    expect(await timed(() => fill(log, 64))).toBeLessThan(8 * oneMs);
    expect(tap.sent).toHaveLength(1);
    tap.interceptOnce(loseResponse);
    await fill(log, 5);
    const results = await client.batch(upTo(3).map(() => ({ op: 'append', key: LOG, value: '' }) as const));
    expect(results).toMatchObject(['71', '72', '73'].map((position) => ({ value: { position } })));
    expect(await positions(log)).toEqual(upTo(73));
  }));

test('reports missing entries at the start, in the middle and at the end', () =>
  simulate(async ({ client, sleep }) => {
    const log = client.log(LOG);
    await fill(log, 6);
    await log.append('x', { ttl: '100ms' });
    await client.delete(entryKey(4));
    expect(await log.trim(3)).toBe(2);
    await sleep(300);
    expect(await positions(log)).toEqual(['resume after 2']);
    expect(await positions(log, { after: 2 })).toEqual([3, 'resume after 4']);
    expect(await positions(log, { after: 4, follow: true })).toEqual([5, 6, 'resume after 7']);
    expect(await log.trim(1_000)).toBe(3);
    expect([await positions(log), await positions(log, { after: 7 })]).toEqual([['resume after 7'], []]);
    expect(await log.append('x')).toMatchObject({ position: '8' });
  }));

test('neither reads nor trims the other keys below the name of a log', () =>
  simulate(async ({ client }) => {
    const log = client.log(LOG);
    await client.log(entryKey(1).concat('/replies')).append('x');
    const others = [`${LOG}/meta`, `${entryKey(2)}0`, `${LOG}/0000000000000000000!`, entryKey(99)];
    await Promise.all(others.map((key) => client.put(key, '')));
    await fill(log, 3);
    expect(await positions(log)).toEqual([1, 2, 3]);
    expect([await log.trim(0), await log.trim(100)]).toEqual([0, 3]);
    expect(await client.count({ prefix: LOG })).toBe(others.length + 3);
  }));

test('follows with one request per entry, and sends none while the log is idle', () =>
  simulate(async ({ client, other, tap, sleep }) => {
    const reading = positions(client.log(LOG), { follow: true }, 3);
    await sleep(500);
    tap.sent.length = 0;
    await sleep(30_000);
    expect(tap.sent).toEqual([]);
    for (const _ of upTo(3))
      await other
        .log(LOG)
        .append('x')
        .then(() => sleep(100));
    expect([await reading, tap.sent.length]).toEqual([upTo(3), 2]);
  }));

test('leaves a node that freezes while it holds the request of a follower', { tags: 'slow' }, () =>
  simulate(async ({ cluster, other, sleep }) => {
    let frozen: string | undefined;
    const send: HttpSend = (request) => {
      const { host } = new URL(request.url);
      if (request.longPoll) frozen ??= host;
      if (host !== frozen) return cluster.http.send(request);
      return new Promise((_, reject) => {
        request.signal?.addEventListener('abort', () => reject(request.signal!.reason));
        cluster.scheduler.after(request.timeoutMs, () => reject(new Error('timeout')));
      });
    };
    const { client, clock } = new TappedClient(cluster, { send });
    const reading = positions(client.log(LOG), { follow: true }, 1);
    await sleep(500);
    const startMs = clock.monotonicMs();
    await other.log(LOG).append('x');
    expect(await reading).toEqual([1]);
    expect(clock.monotonicMs() - startMs).toBeLessThan(12_000);
  }),
);

test('ends a waiting follower on return, abort and close, but not on the deletion of its log', () =>
  simulate(async ({ client, other, sleep }) => {
    await client.log(LOG).append('x');
    const aborting = new AbortController();
    const follow = (log: Log, signal?: AbortSignal) => log.read({ after: 1, follow: true, signal });
    const readers = [client.log(LOG), other.log(LOG), client.log(LOG)].map((log) => follow(log));
    const ends = Promise.allSettled([...readers, follow(client.log(LOG), aborting.signal)].map((each) => each.next()));
    await sleep(300);
    await readers[0]!.return();
    other.close();
    aborting.abort('enough');
    await client.log(LOG).delete();
    await client.log(LOG).append('x');
    expect(await ends).toMatchObject([
      { value: { done: true } },
      { value: { done: true } },
      { value: { value: { position: '2' } } },
      { reason: 'enough' },
    ]);
  }));

test('follows through an outage that outlasts its timeout', { tags: 'slow' }, () =>
  simulate(async ({ client, other, tap, sleep }) => {
    const errors: string[] = [];
    const options: LogReadOptions = { follow: true, timeoutMs: 1_000, onStale: ({ code }) => errors.push(code) };
    const reading = positions(client.log(LOG), options, 1_203);
    await sleep(300);
    tap.intercept = () => Promise.reject(new Error('reset'));
    await fill(other.log(LOG), 1_200);
    await sleep(20_000);
    tap.intercept = null;
    await sleep(3_000);
    await fill(other.log(LOG), 3);
    expect([await reading, errors]).toEqual([upTo(1_203), ['unavailable']]);
    expect(await client.log(LOG).trim(1_203)).toBe(1_202);
  }),
);

test('follows through reshards and the crash of every leader', { tags: 'slow' }, () =>
  simulate(async ({ client, other, cluster, sleep }) => {
    const reading = positions(client.log(LOG), { follow: true }, 400);
    const write = async (): Promise<void> => {
      for (const round of upTo(40)) await fill(other.log(LOG), 10).then(() => sleep(round % 2 === 0 ? 600 : 0));
    };
    const writing = write();
    for (const [index, id] of ['n1', 'n2', 'n3'].entries()) {
      await other.admin.reshard({ shards: [4, 1, 3][index]! });
      await sleep(500);
      cluster.kill(id);
      await sleep(2_500);
      await cluster.boot(id);
      while ((await other.admin.planStatus())?.state !== 'done') await sleep(200);
    }
    await writing;
    expect(await reading).toEqual(upTo(400));
  }),
);

test('appends in a transaction in order, without conflicts, and sees its own entries', () =>
  simulate(async ({ client, other }) => {
    await client.log(LOG).append('first');
    let runs = 0;
    await client.transact(async (tx) => {
      runs++;
      tx.append(LOG, 'a');
      tx.append('{t}/audit', 'b');
      tx.appendJson(LOG, 'c');
      tx.put('elsewhere', (await tx.get(entryKey(1)))!.value);
      await other.log(LOG).append('second');
    });
    const seen = await client.transact(async (tx) => {
      const before = await tx.getJson(LOG);
      if (runs++ === 1) await other.log(LOG).append('fifth');
      tx.append(LOG, 'own');
      expect(() => tx.put(LOG, '0')).toThrow('cannot both append');
      return [before?.value, (await tx.getJson(LOG))?.value, `${(await tx.get(entryKey(6)))?.value}`];
    });
    expect([runs, seen]).toEqual([3, [5, 6, 'own']]);
    const values: string[] = [];
    for await (const { value } of client.log(LOG).read()) values.push(`${value}`);
    expect(values).toEqual(['first', 'second', 'a', '"c"', 'fifth', 'own']);
  }));
