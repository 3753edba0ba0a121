/** A put with a `log_stamp` copies a log. It fills in what is missing, and never changes what the log has or had. */
import { expect, test } from 'vitest';
import type { ListedKey, QuorateClient } from '../../../src/kv/client/index.ts';
import { simulate } from '../client/tapped-client.ts';
import type { SimCluster } from '../scenarios/helpers.ts';
import { entry, LOG, PATH, send, upTo, valuesOf } from './helpers.ts';

const putOf = ({ key, value, logStamp }: ListedKey, log = LOG) => ({
  op: 'put',
  key: `${key}`.replace(LOG, log),
  value: `${value}`,
  log_stamp: logStamp,
});

/** Returns the counter and the entries of a new log, each of which has another time. */
async function original(client: QuorateClient, sleep: (ms: number) => Promise<void>, length = 3) {
  for (const number of upTo(length))
    await client
      .log(LOG)
      .append(`${number}`)
      .then(() => sleep(5));
  return Array.fromAsync(client.list({ prefix: LOG }));
}

async function copy(cluster: SimCluster, ...ops: object[]) {
  const codes = [];
  for (const op of ops) {
    const { results, code } = await send(cluster, 'POST /v1/batch', { ops: [op] });
    codes.push(code ?? results[0].error?.code ?? results[0].status);
  }
  return codes;
}

test.each([
  { name: 'counter first', order: [0, 1, 2, 3], statuses: [201, 201, 201, 201] },
  { name: 'counter last', order: [1, 2, 3, 0], statuses: [201, 201, 201, 'precondition_failed'] },
  { name: 'backwards without the counter', order: [3, 2, 1], statuses: [201, 201, 201] },
])('copies a log with its cursors: $name', ({ order, statuses }) =>
  simulate(async ({ client, cluster, sleep }) => {
    const items = await original(client, sleep);
    expect(await copy(cluster, ...order.map((i) => putOf(items[i]!, '{copy}')))).toEqual(statuses);
    const cursorsOf = async (log: string) =>
      (await Array.fromAsync(client.log(log).read())).map(({ cursor }) => cursor);
    const cursors = await cursorsOf(LOG);
    expect(await cursorsOf('{copy}')).toEqual(cursors);
    await expect(client.put('{copy}', '0')).rejects.toMatchObject({ code: 'log_protected' });
    await client.log('{copy}').append('4');
    expect(await valuesOf(client.log('{copy}'), cursors[2])).toEqual(['4']);
  }),
);

test('brings deleted entries back, but never lowers the counter', () =>
  simulate(async ({ client, cluster, sleep }) => {
    const items = await original(client, sleep);
    await client.log(LOG).append('4');
    await client.log(LOG).trim(3);
    const unchanged = 'precondition_failed';
    expect(await copy(cluster, ...items.map((item) => putOf(item)))).toEqual([unchanged, 201, 201, unchanged]);
    expect(await valuesOf(client.log(LOG), 0)).toEqual(['1', '2', '3', '4']);
  }));

test('refuses an entry of another log, or of another continuation of the log', () =>
  simulate(async ({ client, cluster, sleep }) => {
    const [counter, ...entries] = await original(client, sleep, 5);
    await client.log('{other}').append('own');
    await client.log('{other}').delete();
    const refused = (count: number) => Array(count).fill('log_protected');
    expect(await copy(cluster, ...[counter!, ...entries].map((item) => putOf(item, '{other}')))).toEqual(refused(6));
    await copy(cluster, putOf(entries[0]!, '{fork}'));
    for (const value of ['b', 'c', 'd'])
      await client
        .log('{fork}')
        .append(value)
        .then(() => sleep(5));
    await client.delete(entry(3, '{fork}'));
    await client.delete(entry(4, '{fork}'));
    expect(await copy(cluster, ...entries.slice(1).map((item) => putOf(item, '{fork}')))).toEqual(refused(4));
    expect(await copy(cluster, { ...putOf(entries[0]!), value: 'forged' })).toEqual(refused(1));
  }));

test('rejects a stamp that does not fit its key, and one in a transaction', () =>
  simulate(async ({ client, cluster, sleep }) => {
    const [counter, first] = (await original(client, sleep)).map((item) => putOf(item, '{copy}'));
    const invalid = [
      { ...first, key: '{copy}' },
      { ...first, key: entry(0, '{copy}') },
      { ...first, key: `{copy}/${'9'.repeat(20)}` },
      { ...first, log_stamp: 'entry:1:2' },
      { ...first, ttl: 'keep' },
      { ...counter, key: 'untagged' },
      { ...counter, value: 'text' },
      { ...counter, ttl: '1h' },
    ];
    expect(await copy(cluster, ...invalid)).toEqual(invalid.map(() => 'invalid_body'));
    expect(await send(cluster, 'POST /v1/txn', { success: [first] })).toMatchObject({ code: 'invalid_body' });
    await client.put('{copy}', 'text');
    expect(await copy(cluster, first!, counter!)).toEqual(['log_protected', 'log_protected']);
  }));

test('tells a reader that a copy has gone back, even after it has grown again and was trimmed', () =>
  simulate(async ({ client, cluster, sleep }) => {
    const [, first] = await original(client, sleep);
    const { cursor } = await send(cluster, `GET ${PATH}`);
    await copy(cluster, putOf(first!, '{copy}'));
    const log = client.log('{copy}');
    const expectRewound = (after = cursor) =>
      expect(valuesOf(log, after)).rejects.toMatchObject({ code: 'log_rewound', status: 409 });
    await expectRewound('3');
    await expectRewound();
    for (const value of ['b', 'c']) await log.append(value);
    await expectRewound();
    await log.append('d');
    await expectRewound();
    await log.trim(4);
    await expectRewound();
    expect(await valuesOf(log, 3)).toEqual(['d']);
  }));
