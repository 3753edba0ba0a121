/** `quorate log`, and ranges and appends in `quorate txn`, against a real cluster. */
import { afterAll, expect, test } from 'vitest';
import { runInProcess } from '../kv/cli/fake-node.ts';
import { runCli } from '../kv/cli/run-cli.ts';
import { startCluster } from './support/embedded.ts';

const cluster = await startCluster();
const { client } = cluster;
afterAll(() => cluster.close());

const env = { QUORATE_ENDPOINTS: cluster.endpoints.join() };
const quorate = (line: string, stdin: string | Buffer = '') => runInProcess(line.split(' '), { env, stdin });

test('appends, reads and trims', async () => {
  expect((await quorate('log append {a} one')).out).toBe('1\n');
  expect((await quorate('log append {a}', Buffer.of(0x1b, 0xff, 0x0a))).out).toBe('2\n');
  const appended = await quorate('log append {a} three --ttl 1h --content-type text/plain -o json');
  expect(JSON.parse(appended.out)).toMatchObject({ position: '3', key: '{a}/00000000000000000003' });
  expect((await quorate('log read {a}')).out).toBe('1  one\n2  \\x1b\\xff\\x0a\n3  three\n');
  const read = await quorate('log read {a} --after 1 --limit 1 -o json');
  expect(JSON.parse(read.out)).toMatchObject({ position: '2', value: 'G/8K', encoding: 'base64' });
  expect((await quorate('log trim {a} 3')).out).toBe('deleted 2 entries\n');
  expect(await quorate('log read {a}')).toMatchObject({
    exit: 1,
    err: 'quorate: the log {a} no longer has the entries 1 to 2; to continue, pass --after 2\n',
  });
});

test('follows a log', async () => {
  await client.log('{f}').append('old');
  const following = runCli(['log', 'read', '{f}', '--follow', '--limit', '2'], { env });
  await client.log('{f}').append('new');
  expect(await following).toMatchObject({ exit: 0, out: '1  old\n2  new\n' });
});

test('reads and trims entries that exceed a page and a transaction', async () => {
  const log = client.log('{large}');
  for (let entry = 1; entry <= 110; entry++) await log.append(Buffer.alloc(1_048_576, entry));
  let entries = 0;
  for await (const { value } of log.read()) expect([value.length, value.at(-1)]).toEqual([1_048_576, ++entries]);
  expect([entries, await log.trim(111)]).toEqual([110, 110]);
});

test.each(['log', 'log append untagged v', 'log read {a} --after -1', 'log trim {a}', 'log trim {a} 1.5'])(
  '%s is a usage error',
  async (line) => {
    expect(await quorate(line)).toMatchObject({ exit: 2, out: '' });
  },
);

test('txn compares a range and prints the entry of an append', async () => {
  const { fingerprint } = await client.listPage({ prefix: 'other/', fingerprint: true });
  const txn = JSON.stringify({
    compare: [{ prefix: '{t}/', exists: false }, { fingerprint }],
    success: [{ op: 'append', key: '{t}', value: 'first' }],
  });
  expect((await quorate('txn -', txn)).out).toMatch(/^succeeded.*append +\{t\}\/0{19}1 +200/s);
  expect(await quorate('txn -', txn)).toMatchObject({ exit: 1, out: 'failed\n' });
});
