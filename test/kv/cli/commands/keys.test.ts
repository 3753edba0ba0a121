/** `quorate put`, `get`, `del` and `list`. */
import { spawn } from 'node:child_process';
import { afterEach, describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { PROGRAM } from '../../../e2e/support/program.ts';
import {
  type FakeNode,
  type FakeReply,
  fakeNode,
  json,
  problem,
  type RecordedRequest,
  runInProcess,
} from '../fake-node.ts';
import { cleanEnvironment, runCli } from '../run-cli.ts';

let node: FakeNode | undefined;
afterEach(() => node?.close());

async function runAgainst(
  reply: FakeReply | null | ((request: RecordedRequest) => FakeReply | null),
  args: string[],
  stdin: string | Buffer = '',
  runner = runInProcess,
) {
  node = await fakeNode(typeof reply === 'function' ? reply : () => reply);
  const result = await runner(args, {
    env: { QUORATE_ENDPOINTS: node.url },
    stdin,
  });
  return { ...result, requests: node.requests };
}

const stored = json(201, { key: 'k', key_encoding: 'utf8', revision: '7', version: 1, shard: 's1' }, { ETag: '"7"' });
const found = (body: string | Buffer): FakeReply => ({
  status: 200,
  headers: {
    'Content-Type': 'text/plain',
    ETag: '"7"',
    'X-Quorate-Version': '3',
    'X-Quorate-Shard': 's1',
    'X-Quorate-Expires-In': '1500',
  },
  body,
});

describe('expiry', () => {
  const updated = json(200, { value: '1', revision: '7', version: 1, shard: 's1', expires_in: 500 });

  test.each([
    ['put k v --ttl keep', 'ttl=keep'],
    ['put k v --expires-at 1896091200000', 'expires_at=1896091200000'],
    ['touch k --ttl none', 'op=touch&ttl=none'],
    ['touch k --expires-at 2030-01-31T13:00+01:00', 'op=touch&expires_at=1896091200000'],
    ['incr k --expires-at 2030-01-31T12:00:00Z', 'op=incr&by=1&expires_at=1896091200000'],
  ])('%s', { tags: 'slow' }, async (line, query) => {
    const { exit, requests } = await runAgainst(updated, line.split(' '));
    expect([exit, requests[0]?.target]).toEqual([0, `/v1/kv/k?${query}`]);
  });

  test.each([
    'put k v --ttl 1s --expires-at 1896091200000',
    'put k v --expires-at 1896091200',
    'put k v --expires-at 3600',
    'put k v --expires-at 2030-01-31T12:00:00',
    'put k v --expires-at 2030-02-30T12:00:00Z',
    'touch k --ttl keep',
    'incr k --ttl none',
  ])('%s is a usage error', async (line) => {
    expect(await runAgainst(updated, line.split(' '))).toMatchObject({ exit: 2, requests: [] });
  });

  test('incr reports the remaining TTL', async () => {
    const { out } = await runAgainst(updated, ['incr', 'k', '-o', 'json']);
    expect(JSON.parse(out)).toMatchObject({ value: '1', expires_in: 500 });
  });
});

describe('put', () => {
  test('sends key and value verbatim', async () => {
    const { exit, out, err, requests } = await runAgainst(stored, ['put', '0042', '007']);
    expect({ exit, out, err }).toEqual({ exit: 0, out: 'created 0042  revision 7  version 1  shard s1\n', err: '' });
    expect(requests[0]).toMatchObject({ method: 'PUT', target: '/v1/kv/0042' });
    expect(String(requests[0]?.body)).toBe('007');
    expect(requests[0]?.headers['idempotency-key']).toMatch(/^[0-9a-f]{32}$/);
  });

  test('sends binary stdin with all options', { tags: 'slow' }, async () => {
    const bytes = Buffer.from([0, 0xff, 0x0a, 0x80]);
    const flags = ['--ttl', '5m', '--content-type', 'image/png', '--if-match', '6', '--idempotency-key', 'x1'];
    const { exit, out, requests } = await runAgainst(
      stored,
      ['put', '-o', 'json', 'YS8uLi9i', '--enc', 'b64url', ...flags],
      bytes,
      runCli,
    );
    expect(exit).toBe(0);
    expect(JSON.parse(out)).toEqual({
      key: 'a/../b',
      key_encoding: 'utf8',
      created: true,
      revision: '7',
      version: 1,
      shard: 's1',
    });
    expect(requests[0]?.target).toBe('/v1/kv/YS8uLi9i?enc=b64url&ttl=5m');
    expect(requests[0]?.headers).toMatchObject({
      'content-type': 'image/png',
      'if-match': '"6"',
      'idempotency-key': 'x1',
    });
    expect(requests[0]?.body).toEqual(bytes);
  });

  test('accepts an empty value', async () => {
    const { exit, requests } = await runAgainst(stored, ['put', 'k', '']);
    expect([exit, requests[0]?.body.length]).toEqual([0, 0]);
  });

  test('exits with 1 when a precondition fails', async () => {
    const rejected = problem(412, 'precondition_failed', 'the key exists, at revision 9');
    const withTag = { ...rejected, headers: { ...rejected.headers, ETag: '"9"' } };
    const { exit, out, err } = await runAgainst(withTag, ['put', 'k', 'v', '--if-match', '6']);
    expect({ exit, out, err }).toEqual({
      exit: 1,
      out: '',
      err: 'quorate: the key exists, at revision 9\n',
    });
  });

  test.each([
    ['--content-type', 'текст', 'the content type must be visible ASCII characters, not "текст"'],
    ['--if-match', 'abc', 'the revision in ifMatch must be digits or *, not "abc"'],
    ['--idempotency-key', 'a b', 'the idempotency key must be 1 to 128 visible ASCII characters, not "a b"'],
  ])('rejects an invalid header value: %s %s', async (flag, value, why) => {
    const { exit, err, requests } = await runAgainst(stored, ['put', 'k', 'v', flag, value]);
    expect({ exit, err, requests }).toEqual({ exit: 2, err: `quorate: ${why} (see 'quorate --help')\n`, requests: [] });
  });

  test.each([
    ['put', 'k', 'v'],
    ['del', 'k'],
  ])('%s explains a reused idempotency key', async (...args) => {
    const used = problem(409, 'conflict', 'the Idempotency-Key was used for another request');
    const { exit, err } = await runAgainst(used, [...args, '--idempotency-key', 'x']);
    expect({ exit, err }).toEqual({
      exit: 1,
      err: 'quorate: the Idempotency-Key was used for another request; use a different --idempotency-key\n',
    });
  });

  test('exits with 3 on an unknown outcome', { tags: 'slow' }, async () => {
    const { exit, err, requests } = await runAgainst(null, ['put', 'k', 'v', '--timeout=1s']);
    expect(exit).toBe(3);
    expect(err).toMatch(/^quorate: outcome unknown: [^\n]*; check the result before retrying\n$/);
    // All attempts use one idempotency key.
    expect(new Set(requests.map((request) => request.headers['idempotency-key'])).size).toBe(1);
  });

  test('exits with 1 and a hint when the write was not applied', { tags: 'slow' }, async () => {
    const { exit, err } = await runAgainst(problem(503, 'no_leader', 'shard s1 has no leader'), [
      'put',
      'k',
      'v',
      '--timeout=1s',
    ]);
    expect(exit).toBe(1);
    expect(err).toMatch(
      /^quorate: shard s1 has no leader \(reported by http:[^)]+\); nothing was changed; retry, or see 'quorate status'\n$/,
    );
  });
});

describe('arguments that start with a dash', () => {
  test.each<[string[], string, string]>([
    [['put', 'k', '--', '--x'], '/v1/kv/k', '--x'],
    [['put', 'k', '--ttl', '5m', '--', '--ttl'], '/v1/kv/k?ttl=5m', '--ttl'],
    [['put', 'k', '--', '--'], '/v1/kv/k', '--'],
    [['put', 'k', '--', ''], '/v1/kv/k', ''],
    [['put', '--', '-k', 'v'], '/v1/kv/-k', 'v'],
    // A lone dash is a literal, not stdin.
    [['put', 'k', '-'], '/v1/kv/k', '-'],
    [['put', '-', 'v'], '/v1/kv/-', 'v'],
    [['put', 'k', '--'], '/v1/kv/k', 'from stdin'],
  ])('%j is stored verbatim', async (args, target, body) => {
    const { exit, err, requests } = await runAgainst(stored, args, 'from stdin');
    expect({ exit, err }).toEqual({ exit: 0, err: '' });
    expect(requests.map((request) => [request.target, String(request.body)])).toEqual([[target, body]]);
  });

  test.each<[string[], string]>([
    [['get', '--', '-k'], '/v1/kv/-k'],
    [['get', '--enc', 'b64url', '--', '-A'], '/v1/kv/%F8'],
    [['del', '--', '--'], '/v1/kv/--'],
    [['locate', '--', '-k'], '/v1/cluster/locate?key=-k'],
    [['list', '--', '-p'], '/v1/kv?prefix=-p&limit=1000&keys_only=true'],
    [['list', '-'], '/v1/kv?prefix=-&limit=1000&keys_only=true'],
    [['shards', 'members', '--', '-s'], '/v1/admin/shards/-s/members'],
    [['reshard', 'status', '--', '-1'], '/v1/admin/reshard/-1'],
  ])('%j is sent verbatim', async (args, target) => {
    const { requests } = await runAgainst(problem(400, 'invalid_argument', 'rejected'), args);
    expect(requests.map((request) => request.target)).toEqual([target]);
  });

  // Each contains an h, which yargs would read as -h.
  test.each([
    [['put', 'k', '-hello']],
    [['put', 'k', '- the end']],
    [['put', 'k', '-h\n']],
    [['del', '--enc', 'b64url', '-Ah8']],
  ])('rejects %j without --', async (args) => {
    const { exit, out, err, requests } = await runAgainst(stored, args);
    expect({ exit, out, requests }).toEqual({ exit: 2, out: '', requests: [] });
    const hint = "put keys and values that start with - after -- (see 'quorate --help')";
    const problem = args[0] === 'put' ? 'an argument is no flag of put' : `unknown flag ${JSON.stringify(args.at(-1))}`;
    expect(err).toBe(`quorate: ${problem}; ${hint}\n`);
  });

  test('rejects a surplus argument after --', async () => {
    const { exit, err, requests } = await runAgainst(stored, ['put', 'k', '--', 'a', '-b']);
    expect({ exit, err, requests }).toEqual({
      exit: 2,
      err: "quorate: too many arguments; put a value with spaces in quotes (see 'quorate --help')\n",
      requests: [],
    });
  });
});

describe('help as a key or a value', () => {
  test.each<[string[], string, string]>([
    [['put', 'mode', 'help'], '/v1/kv/mode', 'help'],
    [['put', 'mode', 'help', '--ttl', '5m'], '/v1/kv/mode?ttl=5m', 'help'],
    [['put', 'help'], '/v1/kv/help', 'from stdin'],
    [['del', 'help'], '/v1/kv/help', ''],
    [['get', '-o', 'json', 'help'], '/v1/kv/help', ''],
    [['list', 'help'], '/v1/kv?prefix=help&limit=1000&keys_only=true', ''],
    [['locate', 'help'], '/v1/cluster/locate?key=help', ''],
  ])('%j is sent verbatim', async (args, target, body) => {
    const { exit, requests } = await runAgainst(problem(412, 'precondition_failed', 'rejected'), args, 'from stdin');
    expect(exit).toBe(1);
    expect(requests.map((request) => [request.target, String(request.body)])).toEqual([[target, body]]);
  });

  test.each([[['help']], [['reshard', 'help']], [['put', '--help']], [['put', 'k', '-h']]])(
    '%j prints help',
    { tags: 'slow' },
    async (args) => {
      const { exit, out, requests } = await runAgainst(stored, args, '', runCli);
      expect([exit, /^(Usage: )?quorate /.test(out), requests]).toEqual([0, true, []]);
    },
  );
});

describe('invalid UTF-8', () => {
  /** Uses the shell's printf, because `spawn` cannot pass invalid UTF-8. */
  async function typed(command: string, ...words: string[]) {
    node = await fakeNode(() => stored);
    const quoted = words.map((word) => `"$(printf '${word}')"`).join(' ');
    const child = spawn('sh', ['-c', `exec "$0" "$@" ${quoted}`, process.execPath, PROGRAM, command], {
      env: cleanEnvironment({ QUORATE_ENDPOINTS: node.url }),
    });
    const err: string[] = [];
    child.stderr.on('data', (chunk: Buffer) => err.push(String(chunk)));
    const exit = await new Promise((resolve) => child.once('close', resolve));
    return { exit, err: err.join(''), requests: node.requests };
  }

  test.each([
    ['put', ['caf\\351', 'x'], 'key: .*--enc b64url'],
    ['get', ['caf\\351'], 'key: .*--enc b64url'],
    ['put', ['k', 'a\\377b'], 'value: .*stdin'],
  ])('rejects %s %j', { tags: 'slow' }, async (command, words, message) => {
    const { exit, err, requests } = await typed(command, ...words);
    expect(exit).toBe(2);
    expect(err).toMatch(new RegExp(`^quorate: ${message}.*\\n$`));
    expect(requests).toEqual([]);
  });
});

describe('get', () => {
  test('prints the exact bytes when redirected', async () => {
    const bytes = Buffer.from([0xff, 0x00, 0x41]);
    const result = await runAgainst(found(bytes), ['get', 'k']);
    expect([result.exit, result.bytes, result.err]).toEqual([0, bytes, '']);
  });

  test('writes 1 MiB through a pipe', { tags: 'slow' }, async () => {
    const bytes = Buffer.alloc(1_048_576, 'quorate ');
    const result = await runAgainst(found(bytes), ['get', 'k'], '', runCli);
    expect(result.bytes.equals(bytes)).toBe(true);
  });

  test('includes metadata in JSON and YAML', async () => {
    const expected = {
      key: 'k',
      key_encoding: 'utf8',
      value: 'hello',
      encoding: 'utf8',
      revision: '7',
      version: 3,
      content_type: 'text/plain',
      shard: 's1',
      expires_in: 1500,
    };
    const inJson = await runAgainst(found('hello'), ['get', 'k', '-o', 'json']);
    expect(JSON.parse(inJson.out)).toEqual(expected);
    await node?.close();
    const inYaml = await runAgainst(found('hello'), [
      'get',
      'k',
      '--output=yaml',
      '--consistency',
      'stale',
      '--max-staleness',
      '500ms',
    ]);
    expect(inYaml.out).toContain('value: hello\n');
    expect(inYaml.out).toContain('revision: "7"\n');
    expect(inYaml.requests[0]?.target).toBe('/v1/kv/k?consistency=stale&max_staleness=500ms');
  });

  test.each(['no', 'on', 'y', '12:30', '2026-12-24', '12_000'])('quotes %s for YAML 1.1 parsers', async (value) => {
    const { out } = await runAgainst(found(value), ['get', 'k', '-o', 'yaml']);
    for (const version of ['1.1', '1.2'] as const) expect(parse(out, { version })).toMatchObject({ value });
  });

  test('exits with 1 for a missing key and escapes its name', async () => {
    const { exit, out, err } = await runAgainst(problem(404, 'key_not_found', 'no such key'), ['get', 'a\u001b[2Jb']);
    expect({ exit, out, err }).toEqual({ exit: 1, out: '', err: 'quorate: key not found: a\\u001b[2Jb\n' });
  });
});

describe('del', () => {
  test('prints the revision, or exits with 1 for a missing key', async () => {
    const deleted = json(200, { key: 'k', key_encoding: 'utf8', revision: '8', deleted: true });
    const done = await runAgainst(deleted, ['del', 'k', '--if-match', '*']);
    expect([done.exit, done.out]).toEqual([0, 'deleted k  revision 8\n']);
    expect(done.requests[0]).toMatchObject({ method: 'DELETE', headers: { 'if-match': '*' } });
    await node?.close();
    const missing = await runAgainst(problem(404, 'key_not_found', 'no such key'), ['del', 'k']);
    expect([missing.exit, missing.err]).toEqual([1, 'quorate: key not found: k\n']);
  });
});

describe('list', () => {
  const item = (key: string, value: string, key_encoding = 'utf8') => ({
    key,
    key_encoding,
    value,
    encoding: 'utf8',
    revision: '7',
    version: 1,
    content_type: 'text/plain',
  });
  const twoPages = ({ target }: RecordedRequest): FakeReply =>
    target.includes('cursor=c1')
      ? json(200, { items: [item('/w==', 'tab\there', 'base64')] })
      : json(200, { items: [item('a', '1'), item('b', '2')], cursor: 'c1' });

  test('prints the keys of all pages without fetching values', async () => {
    const { exit, out, requests } = await runAgainst(twoPages, ['list', 'pre fix']);
    expect([exit, out]).toEqual([0, 'a\nb\n\\xff\n']);
    expect(requests[0]?.target).toBe('/v1/kv?prefix=pre%20fix&limit=1000&keys_only=true');
  });

  test('passes --reverse and --no-atomic on to every page', async () => {
    const { requests } = await runAgainst(twoPages, ['list', '--reverse', '--no-atomic']);
    const first = '/v1/kv?limit=1000&keys_only=true&reverse=true&atomic=false';
    expect(requests.map(({ target }) => target)).toEqual([first, `${first}&cursor=c1`]);
  });

  test.each([
    [[], '10002\n'],
    [['-o', 'json'], '{\n  "count": 10002\n}\n'],
  ])('--count %j adds up all parts', async (args, expected) => {
    const twoParts = ({ target }: RecordedRequest): FakeReply =>
      json(200, target.includes('cursor=c1') ? { count: 2 } : { count: 10_000, cursor: 'c1' });
    const { out, requests } = await runAgainst(twoParts, ['list', 'p', '--count', ...args]);
    expect([out, requests[0]?.target]).toEqual([expected, '/v1/kv?prefix=p&count_only=true']);
  });

  test('supports -l and --limit', async () => {
    const { out } = await runAgainst(twoPages, ['list', '-l']);
    expect(out.split('\n').map((line) => line.split(/ {2,}/))).toEqual([
      ['KEY', 'REVISION', 'VERSION', 'EXPIRES', 'TYPE', 'SIZE', 'VALUE'],
      ['a', '7', '1', '-', 'text/plain', '1 B', '1'],
      ['b', '7', '1', '-', 'text/plain', '1 B', '2'],
      ['\\xff', '7', '1', '-', 'text/plain', '8 B', 'tab\\there'],
      [''],
    ]);
    await node?.close();
    const short = await runAgainst(twoPages, ['list', '--limit', '1']);
    expect(short.out).toBe('a\n');
  });

  test('-l truncates long values at a character boundary', async () => {
    const items = [item('a', `x${'ü'.repeat(400)}`), item('b', 'y'.repeat(100)), item('c', 'z'.repeat(60))];
    const { out } = await runAgainst(() => json(200, { items }), ['list', '-l']);
    const [, a, b, c] = out.split('\n');
    expect(a).toMatch(/ xü{58}…$/);
    expect(b).toMatch(/ y{59}…$/);
    expect(c).toMatch(/ z{60}$/);
  });

  test('prints items as JSON', async () => {
    const { out } = await runAgainst(twoPages, ['list', '-o', 'json']);
    expect(JSON.parse(out)).toEqual({ items: [item('a', '1'), item('b', '2'), item('/w==', 'tab\there', 'base64')] });
  });

  test('exits with 0 when the pipe closes', { tags: 'slow' }, async () => {
    const items = Array.from({ length: 1_000 }, (_, i) => item(`key-${i}`.padEnd(200, 'x'), ''));
    node = await fakeNode(() => json(200, { items, cursor: 'again' }));
    const child = spawn(process.execPath, [PROGRAM, 'list', '--endpoints', node.url], { env: cleanEnvironment() });
    const err: string[] = [];
    child.stderr.on('data', (chunk: Buffer) => err.push(String(chunk)));
    child.stdout.once('data', () => child.stdout.destroy());
    const exit = await new Promise((resolve) => child.once('exit', resolve));
    expect([exit, err.join('')]).toEqual([0, '']);
  });
});
