/** `quorate import` and `quorate export`: nothing is lost with the exit code 0. */
import { closeSync, openSync, readSync, writeFileSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { type FakeReply, json, problem, type RecordedRequest, runAgainst, runInProcess } from '../fake-node.ts';

const VALUE_BYTES = 100;
const CLUSTER_TIME_MS = Date.UTC(2040, 0);
const WRITTEN = { revision: '1', version: 1, shard: 's1' };

function destination({ target, body }: RecordedRequest): FakeReply {
  if (target === '/v1/limits') return json(200, { value_bytes: VALUE_BYTES, level: 4 });
  if (target === '/v1/time') return json(200, { time: new Date(CLUSTER_TIME_MS) });
  if (target !== '/v1/batch') return json(201, WRITTEN, { ETag: '"1"' });
  return json(200, { results: JSON.parse(String(body)).ops.map(() => ({ status: 201, ...WRITTEN })) });
}

/** Stdin as in `{ read title; quorate import; } < FILE`: a file of which the shell has read a part. */
function redirected(input: string | Buffer): number {
  const [file, title] = [join(temporaryDirectory(), 'stdin'), Buffer.from('title\n')];
  writeFileSync(file, Buffer.concat([title, Buffer.from(input)]));
  const fd = openSync(file, 'r');
  onTestFinished(() => closeSync(fd));
  readSync(fd, title);
  return fd;
}

/** `stored` has the keys that were written. */
async function importFrom(source: string, input: string | Buffer, flags: string[] = [], reply = destination) {
  const file = join(temporaryDirectory(), 'input');
  writeFileSync(file, input);
  const stdin = source === 'file' ? {} : { stdin: input, ...(source !== 'pipe' && { stdinFd: redirected(input) }) };
  const result = await runAgainst(reply, ['import', source === 'file' ? file : '-', ...flags], (args) =>
    runInProcess(args, stdin),
  );
  const stored = result.requests.flatMap(({ method, target, body }): string[] => {
    if (method === 'PUT') return [target.replace(/^\/v1\/kv\/|\?.*/g, '')];
    if (target !== '/v1/batch') return [];
    const { ops } = JSON.parse(String(body)) as { ops: { key: string; key_encoding?: BufferEncoding }[] };
    return ops.map(({ key, key_encoding }) => String(Buffer.from(key, key_encoding)));
  });
  return { ...result, stored };
}

const ETCD = ['--format', 'etcd'];
const entry = (key: string, value = '') => ({ key: btoa(key), ...(value !== '' && { value: btoa(value) }) });
const dump = (kvs: object[], rest: object = {}) => JSON.stringify({ header: {}, kvs, count: kvs.length, ...rest });
const lines = (...items: [key: string, value: string][]) =>
  items.map(([key, value]) => `${JSON.stringify({ key, value })}\n`).join('');

/** Returns the lines of an export of `keys`, which the cluster lists in pages of two. */
async function exportOf(keys: string): Promise<string[]> {
  const items = [...keys].map((key) => ({ key, key_encoding: 'utf8', value: 'v', encoding: 'utf8', ...WRITTEN }));
  const page = (_: RecordedRequest, index: number) => {
    const more = 2 * index + 2 <= items.length;
    return json(200, { items: items.slice(2 * index, 2 * index + 2), more, ...(more && { cursor: 'c' }) });
  };
  const { exit, out } = await runAgainst(page, ['export']);
  expect(exit).toBe(0);
  return out.match(/.*\n/g) ?? [];
}

describe.each(['file', 'redirected file', 'pipe'])('import from a %s', (source) => {
  type Edit = (lines: string[], otherExport: string[]) => string[];
  const edited = async (edit: Edit) => edit(await exportOf('abcd'), await exportOf('xyz')).join('');
  const renamed = (line: string) => `${JSON.stringify({ ...JSON.parse(line), key: JSON.parse(line).key.repeat(2) })}\n`;

  test.each<[string, Edit, string]>([
    ['as it was written', (all) => all, 'a b c d'],
    ['in another order', (all) => all.toReversed(), 'a b c d'],
    ['with CRLF and no last newline', (all) => [all.join('').replaceAll('\n', '\r\n').trim()], 'a b c d'],
    ['with changed keys', (all) => all.map(renamed), 'aa bb cc dd'],
    ['joined with another', (all, other) => [...all, ...other], 'a b c d x y z'],
    ['with an added key', (all) => [...all, lines(['e', '1'])], 'a b c d e'],
  ])('accepts a whole export %s', async (_, edit, keys) => {
    const { exit, stored } = await importFrom(source, await edited(edit));
    expect([exit, stored.toSorted().join(' ')]).toEqual([0, keys]);
  });

  test.each<[string, Edit, string]>([
    ['its last lines', (all) => all.slice(0, 2), 'has 2 lines, and lacks its last one'],
    ['its first line', (all) => all.slice(1), 'has 3 of its 4 lines'],
    ['a middle line', (all) => all.toSpliced(1, 1), 'has 3 of its 4 lines'],
    ['both ends', (all) => all.slice(1, 2), 'has 1 line, and lacks its last one'],
    ['a line, and has another twice', (all) => all.with(1, all[0]!), 'not the 4 that were exported'],
    ['its end, before a whole export', (all, other) => [all[0]!, ...other], 'not the 3 that were exported'],
    ['all lines', () => [], 'the input is empty'],
    ['all but a blank line', () => ['\ufeff\r\n'], 'the input is empty'],
  ])('accepts an export that lacks %s only with --partial', async (_, edit, reason) => {
    const input = await edited(edit);
    const { exit, err, stored } = await importFrom(source, input);
    expect([exit, err]).toEqual([1, expect.stringMatching(`${reason}.*--partial`)]);
    if (source !== 'pipe') expect(stored).toEqual([]);
    expect(await importFrom(source, input, ['--dry-run'])).toMatchObject({ exit: 1 });
    const partial = await importFrom(source, input, ['--partial']);
    expect([partial.exit, partial.stored.length]).toEqual([0, input.split('"key":').length - 1]);
  });

  test('rejects an export that ends within a line', async () => {
    const { exit, err, stored } = await importFrom(source, (await edited((all) => all)).slice(0, -5));
    expect([exit, err]).toEqual([1, expect.stringMatching(/line 4: .*may be incomplete/)]);
    expect(stored.toSorted()).toEqual(source === 'pipe' ? ['a', 'b', 'c'] : []);
  });

  test('accepts a part of a dump of etcd with --partial', async () => {
    const input = dump([entry('a', '1')], { more: true, count: 2 });
    expect(await importFrom(source, input, [...ETCD, '--partial'])).toMatchObject({ exit: 0, stored: ['a'] });
  });

  test("does not write a key that has expired on the cluster's clock, which would delete a newer one", async () => {
    const line = (key: string, leftMs: number) =>
      JSON.stringify({ key, value: '', expires_at: CLUSTER_TIME_MS + leftMs });
    const { exit, out, stored } = await importFrom(source, `${line('a', -1)}\n${line('b', 600_000)}`, ['-o', 'json']);
    expect([exit, stored, JSON.parse(out)]).toMatchObject([0, ['b'], { keys: 1, expired: 1 }]);
  });

  test.each([
    ['only keys', dump([entry('a'), entry('b')]), 'has no values'],
    ['only a count', '{"header":{},"count":"4"}', "has 0 of etcd's 4 keys"],
    ['a limit', dump([entry('a', '1')], { more: true, count: 2 }), "has 1 of etcd's 2 keys"],
    ['a missing end', dump([entry('a', '1'), entry('b', '2')]).slice(0, -1), 'is truncated'],
    ['a bad entry', dump([entry('a', '1'), { key: '!' }]), 'entry 2: key: is not valid base64'],
    ['a large value', dump([entry('a', '1'), entry('b', 'x'.repeat(101))]), 'limits.value_bytes is 100'],
    ['UTF-16', Buffer.from(`\ufeff${dump([entry('a', '1')])}`, 'utf16le'), 'is not valid UTF-8'],
  ])('rejects a dump of etcd with %s before any write', async (_, input, reason) => {
    const { exit, err, stored } = await importFrom(source, input, ETCD);
    expect([exit, stored, err]).toEqual([1, [], expect.stringContaining(reason)]);
  });

  test('stores empty values of etcd, and leaves out keys with a lease', async () => {
    const input = dump([entry('empty'), { ...entry('lock', 'me'), lease: 7 }, entry('mode', 'on')]);
    expect(await importFrom(source, input, ETCD)).toMatchObject({
      exit: 0,
      stored: ['empty', 'mode'],
      out: 'imported 2 keys\n',
      err: 'warning: skipped 1 key with a lease\n  lock\n',
    });
  });

  const mixed: [string, string][] = [
    ['k'.repeat(1_025), '1'],
    ['large', 'x'.repeat(101)],
    ['fits', '1'],
  ];
  test.each([
    ['JSON lines', lines(...mixed), []],
    ['a dump of etcd', dump(mixed.map(([key, value]) => entry(key, value))), ETCD],
  ])('skips what does not fit in %s only with --skip-unsupported', async (_, input, flags) => {
    expect(await importFrom(source, input, flags)).toMatchObject({ exit: 1, stored: [] });
    const { exit, stored, out } = await importFrom(source, input, [...flags, '--skip-unsupported', '-o', 'json']);
    const reasons = [{ reason: 'key_too_long' }, { reason: 'value_too_large', examples: [{ key: 'large' }] }];
    expect([exit, stored, JSON.parse(out)]).toMatchObject([0, ['fits'], { skipped: 2, skipped_by_reason: reasons }]);
  });
});

test('import keeps a large dump from a pipe in a temporary file', { tags: 'slow' }, async () => {
  const keys = Array.from({ length: 3_500 }, (_, i) => `${i}`.padStart(900, 'k'));
  const { exit, stored } = await importFrom('pipe', dump(keys.map((key) => entry(key, 'v'))), ETCD);
  expect([exit, stored.toSorted()]).toEqual([0, keys.toSorted()]);
});

test('import sends no further window after one has failed', { tags: 'slow' }, async () => {
  const input = lines(...Array.from({ length: 2_500 }, (_, i): [string, string] => [`${i}`, '']));
  const { exit, stored } = await importFrom('pipe', input, [], (request) =>
    request.method === 'GET' ? destination(request) : problem(403, 'permission_denied', 'no'),
  );
  expect([exit, Math.max(...stored.map(Number))]).toEqual([1, 999]);
});

// Node.js 26 throws an uncaught error when it collects a handle that is still open.
test('import closes a file that it has not read', async () => {
  const handle = await open(import.meta.filename);
  await handle.close();
  const streams = vi.spyOn(Object.getPrototypeOf(handle), 'createReadStream');
  onTestFinished(() => streams.mockRestore());
  const { exit } = await importFrom('file', lines(['a', 'v']), [], () => problem(403, 'permission_denied', 'no'));
  expect([exit, streams.mock.results.map(({ value }) => value.destroyed)]).toEqual([1, [true]]);
});

describe('export', () => {
  const listed = { items: [{ key: 'a', key_encoding: 'utf8', value: '1', encoding: 'utf8', ...WRITTEN }] };
  const modesOf = (requests: readonly RecordedRequest[]) =>
    requests.flatMap(({ method, target }) => /snapshot=true|atomic=false/.exec(target)?.[0] ?? method);

  test('reads a snapshot and releases it, unless it is told not to', async () => {
    const reply = () => json(200, { ...listed, snapshot: 'id' });
    expect(modesOf((await runAgainst(reply, ['export'])).requests)).toEqual(['snapshot=true', 'DELETE']);
    expect(modesOf((await runAgainst(reply, ['export', '--no-snapshot'])).requests)).toEqual(['atomic=false']);
  });

  test.each([
    [409, 'upgrade_required'],
    [400, 'invalid_argument'],
  ] as const)('warns and reads page by page after %d %s', async (status, code) => {
    const reply = ({ target }: RecordedRequest) =>
      target.includes('snapshot') ? problem(status, code, 'no snapshots') : json(200, listed);
    const { exit, out, err } = await runAgainst(reply, ['export']);
    expect([exit, JSON.parse(out).key, err]).toEqual([0, 'a', expect.stringContaining('page by page')]);
  });

  test('fails if the snapshot is lost, and names the alternative', async () => {
    const reply = ({ target }: RecordedRequest) =>
      target.includes('cursor')
        ? problem(410, 'snapshot_expired', 'lost')
        : json(200, { ...listed, cursor: 'next', snapshot: 'id' });
    const { exit, out, err } = await runAgainst(reply, ['export']);
    expect([exit, err]).toEqual([1, expect.stringContaining('--no-snapshot')]);
    expect(() => JSON.parse(out)).toThrow();
  });

  const NOW_MS = 1_900_000_000_000;
  const item = { key: 'k', key_encoding: 'utf8', value: 'v', encoding: 'utf8', content_type: 'a/b', ...WRITTEN };
  const withTtl = ({ target }: RecordedRequest) =>
    json(200, target === '/v1/time' ? { time: new Date(NOW_MS) } : { items: [{ ...item, expires_in: 60_000 }] });

  test("writes times of expiry on the cluster's clock", async () => {
    const startMs = performance.now();
    const line = JSON.parse((await runAgainst(withTtl, ['export'])).out);
    expect(line).not.toHaveProperty('expires_in');
    expect(Math.abs(line.expires_at - NOW_MS - 60_000)).toBeLessThan(performance.now() - startMs);
    expect(JSON.parse((await runAgainst(withTtl, ['export', '--no-absolute-expiry'])).out).expires_in).toBe(60_000);
  });

  test('writes only keys, in lines that do not depend on the keys before them', async () => {
    const [all, fewer] = [await exportOf('abcd'), await exportOf('bcd')];
    expect(all.map((line) => JSON.parse(line).key)).toEqual(['a', 'b', 'c', 'd']);
    expect(fewer.slice(0, -1)).toEqual(all.slice(1, -1));
    expect(await exportOf('')).toEqual([]);
  });

  test('marks the end on a terminal too, as under docker run -t', async () => {
    const { out } = await runAgainst(withTtl, ['export'], (args) => runInProcess(args, { toTerminal: true }));
    expect(JSON.parse(out)).toMatchObject({ export_end: { lines: 1 } });
  });

  test.each([0, 2])('leaves an output that cannot be imported if it fails after %i pages', async (pages) => {
    const { exit, out } = await runAgainst(
      (_, index) =>
        index < pages ? json(200, { items: [item], cursor: 'c', more: true }) : problem(403, 'permission_denied', 'no'),
      ['export'],
    );
    expect(exit).toBe(1);
    expect(await importFrom('file', out)).toMatchObject({ exit: 1, err: expect.stringContaining('may be incomplete') });
  });
});

test.each([
  ['1', 'entry:0:0:0'],
  ['2', undefined],
])('stamps the entries of level 5 under LOG/ if the counter has their revision: %s', async (revision, stamp) => {
  const item = (key: string) => ({ key, key_encoding: 'utf8', value: '1', encoding: 'utf8', ...WRITTEN });
  const pages = [[item('{a}/00000000000000000001')], [{ ...item('{a}'), revision }]];
  const reply = ({ target }: RecordedRequest): FakeReply =>
    target.startsWith('/v1/kv?')
      ? json(200, { items: pages.shift(), more: false })
      : { status: 200, body: '1', headers: { ETag: '"1"', 'X-Quorate-Version': '1', 'X-Quorate-Shard': 's1' } };
  const { out, err } = await runAgainst(reply, ['export', '{a}/']);
  expect(err).toBe('');
  expect(JSON.parse(out).log_stamp).toBe(stamp);
});

test('rejects a line whose stamp does not fit its key', async () => {
  const line = JSON.stringify({ key: 'a', value: '1', log_stamp: 'entry:1:2:3' });
  expect(await importFrom('file', line)).toMatchObject({
    exit: 1,
    stored: [],
    err: expect.stringContaining('line 1: log_stamp'),
  });
});
