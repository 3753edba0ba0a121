/** Text that commands read and print: encodings, terminals and secrets. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { type FakeReply, json, problem, runAgainst, runInProcess } from '../fake-node.ts';
import { runCli } from '../run-cli.ts';

function fileWith(content: string | Buffer): string {
  const file = join(temporaryDirectory(), 'input');
  writeFileSync(file, content);
  return file;
}

describe('input', () => {
  const committed = () => json(200, { succeeded: true, results: [{ status: 201, key: 'café', revision: '1' }] });
  const TXN = '{"success":\r\n[{"op":"put","key":"café","value":"v"}]}\r\n';

  test.each([
    ['txn', TXN, 2],
    ['config print --config', 'id: n1\ndata_dir: /café\n', 1],
    ['get k --token-file', '# café\nsecret\n', 1],
    ['import --dry-run --from redis://127.0.0.1:1 --from-password-file', 'café', 1],
    ['import --dry-run --format etcd --etcd-leases', '{"ttl":1,"keys":null,"note":"é"}', 1],
  ])('%s rejects a file that is not UTF-8', async (line, text, exit) => {
    for (const bytes of [Buffer.from(text, 'latin1'), Buffer.from(`\ufeff${text}`, 'utf16le')]) {
      const result = await runAgainst(committed, [...line.split(' '), fileWith(bytes)]);
      expect(result).toMatchObject({ exit, requests: [], err: expect.stringContaining('is not valid UTF-8') });
    }
  });

  test('txn accepts a byte order mark and CRLF', async () => {
    const { exit, requests } = await runAgainst(committed, ['txn', fileWith(`\ufeff${TXN}`)]);
    expect([exit, JSON.parse(String(requests[0]!.body))]).toEqual([0, JSON.parse(TXN)]);
  });

  test.each([
    ['{"success":[{"value":hunter2}]}', 'is not valid JSON'],
    ['{\n"value":"hunter2" "key"}', 'is not valid JSON at line 2, column 19'],
  ])('txn does not quote %j', async (stdin, reason) => {
    const { exit, err } = await runInProcess(['txn', '-'], { stdin });
    expect([exit, err]).toEqual([2, `quorate: -: ${reason} (see 'quorate --help')\n`]);
  });

  test.each([
    ['config print --id n1 --data-dir caf\ufffd', {}, '--data-dir'],
    ['config print --id n1', { QUORATE_DATA_DIR: 'caf\ufffd' }, 'QUORATE_DATA_DIR'],
    ['lock name -- rm caf\ufffd', {}, 'an argument'],
  ])('rejects the bytes that Node has replaced in %s', async (line, env, name) => {
    const run = (args: readonly string[]) => runInProcess([...args.slice(-2), ...args.slice(0, -2)], { env });
    const { exit, err } = await runAgainst(() => problem(403, 'permission_denied', 'no'), line.split(' '), run);
    expect([exit, err]).toEqual([2, expect.stringContaining(`quorate: ${name}: contains invalid UTF-8`)]);
  });
});

describe('variables with quotes', () => {
  const NAMES = 'ENDPOINTS CA CLUSTER_ID TOKEN TOKEN_FILE TO_CA TO_TOKEN FROM_PASSWORD CONFIG OUTPUT LEVELDB';

  test.each(NAMES.split(' '))('rejects QUORATE_%s, and does not print it', async (name) => {
    for (const text of ['"hunter2"', "'hunter2'"]) {
      const { exit, err } = await runInProcess(['config', 'print'], { env: { [`QUORATE_${name}`]: text } });
      expect([exit, err]).toEqual([2, expect.stringMatching(`^quorate: QUORATE_${name}: .*remove the quotes`)]);
      expect(err).not.toContain('hunter2');
    }
  });

  test('accepts them in a password, and in the value of a lock', async () => {
    const env = { QUORATE_FROM_PASSWORD: '"a,"b', QUORATE_LOCK_VALUE: '"a"' };
    const { exit } = await runInProcess(['import', '--dry-run'], { env, stdin: '{"key":"a","value":""}' });
    expect(exit).toBe(0);
  });
});

describe('on a terminal', () => {
  const HOSTILE = 'a\x1b]52;c;aGk=\x07\x1b[8m\x9b2J\rb\u202e';
  const headers = { 'Content-Type': 'text/plain', ETag: '"7"', 'X-Quorate-Version': '1', 'X-Quorate-Shard': 's1' };
  const found = (body: string | Buffer): FakeReply => ({ status: 200, headers, body });
  const item = { key: HOSTILE, key_encoding: 'utf8', value: HOSTILE, encoding: 'utf8', revision: '1', version: 1 };
  const listed = json(200, { items: [{ ...item, content_type: HOSTILE }] });
  const shown = async (reply: FakeReply, line: string, env = {}) =>
    (
      await runAgainst(
        () => reply,
        line.split(' '),
        (args) => runInProcess(args, { toTerminal: true, env }),
      )
    ).out;

  test.each([
    ['get k', found(HOSTILE)],
    ['get k -o json', found(HOSTILE)],
    ['get k -o yaml', found(HOSTILE)],
    ['list -l', listed],
    ['export', listed],
    ['lease list', json(200, { leases: [{ id: '1', ttl: '1s', expires_in: 1, token: HOSTILE }] })],
  ])('%s prints no control characters', async (line, reply) => {
    expect(await shown(reply, line, { NO_COLOR: '1' })).toMatch(/^[ -~\n…]*52;c[ -~\n…]*$/);
  });

  test('get keeps lines and letters, and escapes colors and bytes', async () => {
    const env = { TERM: 'xterm' };
    expect(await shown(found('é\t"\\n"\r\n\x1b[31mred'), 'get k', env)).toBe('é\t"\\n"\r\n\\u001b[31mred\n');
    expect(await shown(found(Buffer.of(0x41, 0x9b)), 'get k', env)).toBe('A\\x9b\n');
  });

  test('a table keeps its own styles, and no others', async () => {
    const out = await shown(listed, 'list -l', { TERM: 'xterm' });
    expect(out).toContain('\x1b[1mKEY\x1b[22m');
    expect(out).not.toContain('\x1b[8m');
  });

  test('JSON and YAML keep their meaning', async () => {
    expect(JSON.parse(await shown(found(HOSTILE), 'get k -o json')).value).toBe(HOSTILE);
    expect(parse(await shown(found(HOSTILE), 'get k -o yaml')).value).toBe(HOSTILE);
  });

  test('a pipe gets the exact bytes', async () => {
    expect((await runAgainst(() => found(HOSTILE), ['get', 'k'])).out).toBe(HOSTILE);
  });
});

describe('the password of a URL', () => {
  test.each([
    'get k --endpoints http://ada:hunter2@127.0.0.1:1',
    'get k --endpoints ada:hunter2@127.0.0.1:1',
    'get k --endpoints http://ada:hunter2/#@127.0.0.1:1',
    'get k --endpoints http://ada:hunter2,x@127.0.0.1:1',
    'get k --endpoints ftp://hunter2@127.0.0.1:1',
    'mirror status --to http://ada:hunter2@127.0.0.1:1',
    'backup list https://ada:hunter2@127.0.0.1:1/bucket',
    'backup list s3://ada:hunter2@bucket/path',
    'config print --id n1 --data-dir d --join http://ada:hunter2@127.0.0.1:1',
    'txn redis://:hunter2@127.0.0.1:1',
  ])('is not in the error of %s', async (line) => {
    const { exit, out, err } = await runInProcess([...line.split(' '), '--timeout', '50ms']);
    expect([exit === 0, out, err]).toEqual([false, '', expect.not.stringContaining('hunter2')]);
  });

  test('is not in the help', { tags: 'slow' }, async () => {
    const { out } = await runCli(['--help'], { env: { QUORATE_ENDPOINTS: 'http://ada:hunter2@127.0.0.1:1' } });
    expect(out.replaceAll(/\s/g, '')).toContain('[default:"http://…@127.0.0.1:1"]');
  });
});
