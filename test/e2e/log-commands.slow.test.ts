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
    err: 'quorate: the log "{a}" no longer has the entries 1 to 2; to continue, pass --after oldest for the oldest entry that is left, or --after 2\n',
  });
  expect((await quorate('log read {a} --after oldest')).out).toBe('3  three\n');
  expect((await quorate(`log read {a} --after ${JSON.parse(read.out).cursor}`)).out).toBe('3  three\n');
  expect(await quorate('log read {a} --after 4')).toMatchObject({
    exit: 1,
    err: expect.stringContaining('ends at position 3'),
  });
});

test('shows the consumers, trims up to them, and deletes them', async () => {
  const log = client.log('{c}');
  await log.append('one');
  await log.consume('mail\x1b', () => {}, { follow: false });
  await log.consume('totals', () => {}, { follow: false });
  for (const value of ['two', 'three']) await log.append(value);
  expect((await quorate('log info {c}')).out).toMatch(
    /^first +1\nlast +3\n\nCONSUMER +POSITION +LAG\nmail\\u001b +1 +2\ntotals +1 +2\n$/,
  );
  expect(await quorate('log trim {c} 3')).toMatchObject({
    exit: 0,
    out: 'deleted 1 entry\n',
    err: expect.stringContaining('"mail\\u001b"'),
  });
  expect((await quorate('log trim {c} 3 --force -o json')).out).toMatch(/"deleted": ?1\s*}/);
  expect([
    await quorate('log delete {c} --consumer totals'),
    await quorate('log delete {c} --consumer totals'),
  ]).toMatchObject([{ exit: 0 }, { exit: 1 }]);
  expect((await quorate('log delete {c}')).out).toBe('deleted 1 entry\n');
  expect(JSON.parse((await quorate('log info {c} -o json')).out)).toEqual({ first: null, last: '3', consumers: [] });
  expect(await quorate('del --prefix {c}')).toMatchObject({
    exit: 1,
    err: expect.stringContaining('counters of logs'),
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
