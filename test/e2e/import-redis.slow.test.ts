/** `quorate import --from`, from a real Valkey into an embedded cluster. */
import { execFile, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, beforeEach, expect, onTestFinished, test, vi } from 'vitest';
import { RespClient } from '../../src/kv/chaos/support/resp-client.ts';
import { secureLocalCluster } from '../../src/kv/config/tls/cert-directory.ts';
import type { EmbeddedCluster } from '../../src/kv/node/embedded/index.ts';
import { RedisConnection } from '../../src/kv/tools/import/redis-connection.ts';
import { RedisReader } from '../../src/kv/tools/import/redis-reader.ts';
import { SkippedKeys } from '../../src/kv/tools/import/skipped-keys.ts';
import { runCli } from '../kv/cli/run-cli.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { hasValkey, NEEDS_VALKEY, startValkey, type Valkey } from '../support/valkey.ts';
import { startCluster } from './support/embedded.ts';
import { freePorts } from './support/ports.ts';

const VALUE_BYTES = 65_536;
const BINARY = '\0\xff\r\n,:';
const HAS_VALKEY = hasValkey();
const directory = temporaryDirectory(afterAll);
const file = (name: string): string => join(directory, name);

let valkey: Valkey;
let tlsPort: number;
let cluster: EmbeddedCluster;
let source: RespClient;
let destination: RespClient;

beforeAll(async () => {
  if (!HAS_VALKEY) return;
  await secureLocalCluster(directory, ['n1']);
  tlsPort = (await freePorts(1))[0]!;
  const files = { 'cert-file': 'n1.crt', 'key-file': 'n1.key', 'ca-cert-file': 'ca.crt' };
  const tls = Object.entries(files).flatMap(([flag, name]) => [`--tls-${flag}`, file(`certs/${name}`)]);
  valkey = await startValkey(['--databases', '20', '--tls-port', String(tlsPort), ...tls]);
  cluster = await startCluster({ nodes: 2, settings: { 'limits.value_bytes': VALUE_BYTES } });
  source = await RespClient.connect(valkey.url);
  destination = await RespClient.connect(cluster.redisUrls[0]!);
});
beforeEach(async ({ skip }) => {
  skip(!HAS_VALKEY, NEEDS_VALKEY);
  await run(source, 'FLUSHALL', 'SELECT 0', 'CONFIG RESETSTAT');
  await run(destination, 'SELECT 0');
  await cluster.client.deletePrefix('redis/');
});
afterAll(async () => {
  for (const client of [source, destination]) client?.close();
  await Promise.all([valkey?.close(), cluster?.close()]);
});

/** Runs commands whose arguments are separated by spaces, and expects no error. */
async function run(client: RespClient, ...lines: string[]) {
  const replies = await client.pipeline(lines.map((line) => line.split(' ')));
  expect(replies).not.toContainEqual({ '-': expect.anything() });
  return replies;
}

const numbered = (count: number, format: (i: number) => string) => Array.from({ length: count }, (_, i) => format(i));
const importFrom = (url: string, flags: string[] = [], env = {}) =>
  runCli(['import', '--from', url, ...flags], { env: { QUORATE_ENDPOINTS: cluster.endpoints.join(), ...env } });
const withLogin = (login: string): string => valkey.url.replace('//', `//${login}@`);

/** Reads database 0 in this process. `beforeBlock` runs between measuring keys and reading them. */
async function readSource({ aheadMs = 0, beforeBlock = async (): Promise<unknown> => null, user = '' } = {}) {
  const login = { user, password: user === '' ? null : Buffer.from('pw') };
  const connection = await RedisConnection.open({
    host: '127.0.0.1',
    port: valkey.port,
    tls: null,
    ...login,
    database: 0,
    timeoutMs: 30_000,
  });
  onTestFinished(() => connection.close());
  const atomically = connection.atomically.bind(connection);
  vi.spyOn(connection, 'atomically').mockImplementation((commands) => beforeBlock().then(() => atomically(commands)));
  const skipped = new SkippedKeys();
  const reader = new RedisReader(
    connection,
    { valueBytes: VALUE_BYTES, nowMs: async () => Date.now() + aheadMs },
    skipped,
  );
  const items: Record<string, { value: string; expiresAtMs: number | undefined }> = {};
  for await (const { key, value, expiresAtMs } of reader.read(0, () => undefined)) {
    items[String(key).slice('redis/0/'.length)] = { value: value.toString('latin1'), expiresAtMs };
  }
  return { items, skipped: skipped.groups.map(({ reason, examples }) => `${reason} ${examples.sort()}`) };
}

test('copies strings, hashes and sets of all databases with their expiries, and only reads', async () => {
  const expiresAt = Date.now() + 3_600_000;
  await run(
    source,
    ...numbered(1_200, (i) => `SET key:${i} ${i}`),
    `SET ${BINARY} ${BINARY} PXAT ${expiresAt}`,
    'SET  ',
    `SET full ${'x'.repeat(VALUE_BYTES)}`,
    'SET far v PXAT 9000000000000000',
    'SELECT 15',
    `HSET hash ${BINARY} ${BINARY} empty `,
    `PEXPIREAT hash ${expiresAt}`,
    `SADD set ${numbered(6_000, (i) => `m${i}`).join(' ')}`,
  );
  const changes = async () => /rdb_changes_since_last_save:\d+/.exec(String(await source.call('INFO')))![0];
  const before = await changes();
  expect(await importFrom(valkey.url)).toMatchObject({ exit: 0, out: 'imported 1206 keys\n', err: '' });
  expect(await changes()).toBe(before);

  const [binary, empty, length, last, , hash, members] = await run(
    destination,
    `GET ${BINARY}`,
    'GET ',
    'STRLEN full',
    'GET key:1199',
    'SELECT 15',
    'HGETALL hash',
    'SCARD set',
  );
  expect([binary, empty, length, last, hash, members]).toEqual([
    BINARY,
    '',
    VALUE_BYTES,
    '1199',
    [BINARY, BINARY, 'empty', ''],
    6_000,
  ]);
  const [hashAt, setAt, , stringAt, farAt] = await run(
    destination,
    'PEXPIRETIME hash',
    'PEXPIRETIME set',
    'SELECT 0',
    `PEXPIRETIME ${BINARY}`,
    'PEXPIRETIME far',
  );
  expect([hashAt, setAt, stringAt]).toEqual([expect.closeTo(expiresAt, -2), -1, expect.closeTo(expiresAt, -2)]);
  expect(new Date(farAt as number).getUTCFullYear()).toBeGreaterThanOrEqual(9999);
});

test('copies lists and sorted sets with their order and exact scores, and measures them in steps', async () => {
  await run(
    source,
    `RPUSH list b ${BINARY} b  a`,
    `ZADD scores -inf ${BINARY} 0.1 a 1e300 b ${numbered(2_000, (i) => `${i / 3} m${i}`).join(' ')}`,
    `RPUSH repeats ${numbered(700, () => 'x'.repeat(100)).join(' ')}`,
  );
  expect((await importFrom(valkey.url)).out).toMatch(/^imported 2 keys\nskipped 1 key.*\n +redis\/0\/repeats/);
  const reads = ['LRANGE list 0 -1', 'ZRANGE scores 0 -1 WITHSCORES'];
  expect(await run(destination, ...reads)).toEqual(await run(source, ...reads));
});

test('reports what it skips, and does not load huge values', async () => {
  const megabyte = 'x'.repeat(2 ** 20);
  await run(
    source,
    'SET kept v',
    ...numbered(12, (i) => `XADD stream:${i} * f v`),
    `RPUSH long ${megabyte}`,
    `SET large ${megabyte}`,
    `HSET wide f ${megabyte}`,
    `SADD many ${numbered(100_000, (i) => `m${i}`).join(' ')}`,
    `HSET barely f ${'x'.repeat(VALUE_BYTES - 5)}`,
    `SET ${'k'.repeat(1_017)} v`,
    'HSET otp user a code b',
    'HEXPIRE otp 100 FIELDS 1 code',
    'SELECT 17',
    'MSET a 1 b 2',
    'CONFIG RESETSTAT',
  );
  const { exit, out } = await importFrom(valkey.url, ['-o', 'json']);
  expect(Number(/total_net_output_bytes:(\d+)/.exec(String(await source.call('INFO')))![1])).toBeLessThan(200_000);
  const report = JSON.parse(out);
  expect([exit, report]).toMatchObject([1, { keys: 1, dry_run: false, skipped: 21 }]);
  expect(report.skipped_by_reason).toEqual(
    expect.arrayContaining(
      [
        { reason: 'unsupported_type', type: 'stream', keys: 12 },
        { reason: 'value_too_large', keys: 5 },
        { reason: 'key_too_long', keys: 1 },
        { reason: 'field_expiry', keys: 1, examples: [{ key: 'redis/0/otp', key_encoding: 'utf8' }] },
        { reason: 'database_out_of_range', database: 17, keys: 2 },
      ].map((group) => expect.objectContaining(group)),
    ),
  );
  const dryRun = await importFrom(`${valkey.url}/0`, ['--dry-run'], { QUORATE_ENDPOINTS: '127.0.0.1:1' });
  expect(dryRun.out).toMatch(/^would import \d keys\n/);
  expect(dryRun.out).toMatch(
    /^skipped 12 keys: the type stream is not supported\n( {2}redis\/0\/stream:\d+\n){10} {2}and 2 more$/m,
  );
  expect(dryRun.out).not.toContain('database');
  expect([dryRun.exit, dryRun.err]).toEqual([
    1,
    expect.stringMatching(/database 17 also has keys.*\n.*would leave out 14 keys/),
  ]);
});

test('counts the keys of databases above 15 without INFO, and succeeds only with --skip-unsupported', async () => {
  await run(source, 'ACL SETUSER plain on >pw ~* +@read +@transaction +select', 'SET a 0', 'SELECT 18', 'MSET b 1 c 1');
  const out = 'imported 1 key\nskipped 2 keys: database 18 is above 15\n';
  const err = 'quorate: the import left out 2 keys; to accept that, add --skip-unsupported\n';
  expect(await importFrom(withLogin('plain:pw'))).toMatchObject({ exit: 1, out, err });
  expect(await importFrom(withLogin('plain:pw'), ['--skip-unsupported'])).toMatchObject({ exit: 0, out, err: '' });
});

test('rejects a replica that has not received its data', async () => {
  const replica = await startValkey(['--replicaof', '127.0.0.1', String((await freePorts(1))[0])]);
  onTestFinished(() => replica.close());
  expect(await importFrom(replica.url)).toMatchObject({ exit: 1, err: expect.stringContaining('not in sync') });
});

test('copies one database over TLS, as the user that the documentation describes', async () => {
  await run(
    source,
    'ACL SETUSER re@der on >p%/ss ~* +@read +@transaction +select +info +time',
    'SET a 0',
    'SELECT 3',
    'HSET b f 3',
  );
  writeFileSync(file('password'), 'p%/ss\n');
  const files = { ca: 'certs/ca.crt', cert: 'certs/n1.crt', key: 'certs/n1.key', 'password-file': 'password' };
  const flags = Object.entries(files).map(([flag, name]) => `--from-${flag}=${file(name)}`);
  const url = `rediss://re%40der@127.0.0.1:${tlsPort}/3`;
  expect(await importFrom(url, flags)).toMatchObject({ exit: 0, out: 'imported 1 key\n' });
  expect(await run(destination, 'GET a', 'SELECT 3', 'HGET b f')).toEqual([null, expect.anything(), '3']);
  expect(await importFrom(url, flags.slice(1))).toMatchObject({ exit: 1, err: expect.stringContaining('certificate') });
  expect((await importFrom(withLogin('re%40der:p%25%2Fss'), ['--dry-run'])).out).toBe('would import 2 keys\n');
});

test('copies from another Quorate cluster', async () => {
  const other = await startCluster({ nodes: 2 });
  onTestFinished(() => other.close());
  const client = await RespClient.connect(other.redisUrls[0]!);
  await run(
    client,
    `SET large ${'x'.repeat(VALUE_BYTES + 1)}`,
    'SELECT 9',
    `HSET h ${BINARY} v`,
    'SADD s m',
    'SET k v EX 1000',
  );
  const { exit, out } = await importFrom(other.redisUrls[1]!, ['--skip-unsupported']);
  expect([exit, out]).toEqual([0, expect.stringMatching(/^imported 3 keys\nskipped 1 key: the value is too large/)]);
  const [, ...copied] = await run(destination, 'SELECT 9', 'HGETALL h', 'SMEMBERS s', 'PEXPIRETIME k');
  expect(copied).toEqual([
    [BINARY, 'v'],
    ['m'],
    expect.closeTo((await client.call('PEXPIRETIME', 'k')) as number, -2.5),
  ]);
});

test('reads from a server without the optional commands', async () => {
  const removed = ['HELLO', 'INFO', 'TIME', 'MEMORY', 'HPTTL', 'EVAL'].flatMap((name) => [
    '--rename-command',
    name,
    '',
  ]);
  const old = await startValkey(['--databases', '2', '--requirepass', 'secret', ...removed]);
  onTestFinished(() => old.close());
  const client = await RespClient.connect(old.url, { token: 'secret' });
  await run(
    client,
    'HSET h f v',
    'EXPIRE h 1000',
    `SADD large ${numbered(1_000, (i) => `${i}`.padEnd(100, '.')).join(' ')}`,
  );
  const { exit, out } = await importFrom(old.url, ['--skip-unsupported'], { QUORATE_FROM_PASSWORD: 'secret' });
  expect([exit, out]).toEqual([0, expect.stringMatching(/^imported 1 key\nskipped 1 key: the value is too large/)]);
  expect(await run(destination, 'HGET h f', 'TTL h')).toEqual(['v', expect.closeTo(980, -2)]);
  expect(await importFrom(old.url)).toMatchObject({ exit: 1, err: expect.stringContaining('requires a password') });
});

test.each([-3_600_000, 3_600_000])('keeps the TTL if the clock of the destination is %i ms ahead', async (aheadMs) => {
  const expiresAt = Date.now() + 60_000;
  await run(source, `SET k v PXAT ${expiresAt}`);
  expect((await readSource({ aheadMs })).items['k']?.expiresAtMs).toBeCloseTo(expiresAt + aheadMs, -2.5);
});

test('reads a key again if it changes after it was measured', async () => {
  await run(source, 'MSET retyped v grown v huge v deleted v', 'HSET expiring f v');
  const changes = [
    'DEL retyped deleted',
    'SADD retyped m',
    'SETRANGE grown 50000 x',
    'SETRANGE huge 9000000 x',
    'HEXPIRE expiring 99 FIELDS 1 f',
  ];
  const { items, skipped } = await readSource({ beforeBlock: () => run(source, 'PING', ...changes.splice(0)) });
  expect(Object.keys(items).sort()).toEqual(['grown', 'retyped']);
  expect([items['retyped']?.value, items['grown']?.value.length]).toEqual(['1:m,', 50_001]);
  expect(skipped.sort()).toEqual(['field_expiry redis/0/expiring', 'value_too_large redis/0/huge']);
});

test('gives up on a key whose type keeps changing', async () => {
  await run(source, 'SET k v');
  let turn = 0;
  const result = await readSource({
    beforeBlock: () => run(source, 'DEL k', turn++ % 2 === 0 ? 'SADD k m' : 'SET k v'),
  });
  expect(result).toEqual({ items: {}, skipped: ['kept_changing redis/0/k'] });
});

test('fails if it may not see whether fields expire', async () => {
  await run(source, 'ACL SETUSER blind on >pw ~* +@all -hpttl', 'HSET h f v');
  await expect(readSource({ user: 'blind' })).rejects.toThrow('the source rejected HPTTL: NOPERM');
});

test("the guide's script finds differences, and copies the keys back", async ({ skip }) => {
  const python = process.env['E2E_PYTHON'] ?? 'python3';
  skip(spawnSync(python, ['-c', 'import redis']).status !== 0, 'needs the packages of redis/requirements.txt');
  const guide = readFileSync(join(import.meta.dirname, '../../docs/applications/from-redis.md'), 'utf8');
  const compare = (...args: string[]) =>
    promisify(execFile)(python, ['-c', /```python\n([^`]*)/.exec(guide)![1]!, ...args]);
  await run(source, `SET ${BINARY} ${BINARY} EX 3600`, `HSET h ${BINARY} v`, 'SADD s m', 'SET a 1', 'SET b 1');
  await importFrom(valkey.url);
  await run(destination, 'SET a 2', 'EXPIRE b 3600', 'SET extra 1');
  await expect(compare(valkey.url, cluster.redisUrls[0]!)).rejects.toMatchObject({
    stdout: expect.stringContaining('6 keys, 3 differ'),
  });
  await run(source, 'FLUSHALL');
  expect((await compare(cluster.redisUrls[0]!, valkey.url, '--copy')).stdout).toBe('6 keys, 0 differ\n');
});

test('copies from a server in cluster mode only with --from-cluster-node', async () => {
  const bus = String((await freePorts(1))[0]);
  const node = await startValkey([
    '--cluster-enabled',
    'yes',
    '--cluster-port',
    bus,
    '--cluster-config-file',
    file('nodes.conf'),
  ]);
  onTestFinished(() => node.close());
  const primary = await RespClient.connect(node.url);
  await run(primary, 'ACL SETUSER reader on >pw ~* +@read', 'CLUSTER ADDSLOTSRANGE 0 16383');
  for (const url of [node.url, node.url.replace('//', '//reader:pw@')]) {
    expect(await importFrom(url)).toMatchObject({ exit: 1, err: expect.stringContaining('cluster mode') });
  }
  await expect.poll(() => primary.call('CLUSTER', 'INFO'), { timeout: 30_000 }).toContain('cluster_state:ok');
  await run(primary, 'SET a 1 EX 3600', 'HSET b f 2', 'SADD c 3');
  expect(await importFrom(node.url, ['--from-cluster-node'])).toMatchObject({ exit: 0, out: 'imported 3 keys\n' });
  expect(await run(destination, 'GET a', 'HGET b f', 'SMEMBERS c')).toEqual(['1', '2', ['3']]);
  expect(await destination.call('TTL', 'a')).toBeGreaterThan(3_000);
});

test.each([
  ['closes', (socket: Socket) => socket.destroy()],
  ['falls silent', () => undefined],
])('fails if the connection %s', async (_, interrupt) => {
  await run(source, 'SET a 0', 'SELECT 1', 'SET fatal-key 1');
  const proxy = createServer((client) => {
    const server = connect(valkey.port, '127.0.0.1');
    client.on('error', () => undefined).on('close', () => server.destroy());
    client.pipe(server).on('data', (chunk) => (chunk.includes('fatal-key') ? interrupt(client) : client.write(chunk)));
  }).listen(0, '127.0.0.1');
  onTestFinished(() => void proxy.close());
  await once(proxy, 'listening');
  const { exit, err } = await importFrom(`redis://127.0.0.1:${(proxy.address() as AddressInfo).port}`, [
    '--dry-run',
    '--timeout=1s',
  ]);
  expect([exit, err]).toEqual([
    1,
    expect.stringMatching(/^quorate: lost the connection to the source at 127\.0\.0\.1:\d+: .*\n$/),
  ]);
});

test('never prints a password', async () => {
  const results = await Promise.all([
    importFrom(withLogin('nobody:hunter2')),
    importFrom(withLogin('hunter2')),
    importFrom('redis://:hunter2@127.0.0.1:1'),
    importFrom(withLogin(':hunter2/')),
    runCli(['import', withLogin(':hunter2')]),
    runCli(['import', 'from', withLogin(':hunter2')]),
    importFrom(cluster.endpoints[0]!.replace('http://', 'redis://:hunter2@')),
  ]);
  expect(results.map(({ exit, err }) => `${exit} ${err}`)).toEqual(
    [
      /^1 .*rejected the user or the password\n/,
      /^1 .*requires none/,
      /^1 .*cannot connect.*ECONNREFUSED/,
      /^2 .*--from: must be/,
      /^2 .*put --from/,
      /^2 .*Unknown argument/,
      /^1 .*does not speak the Redis protocol/,
    ].map((pattern) => expect.stringMatching(pattern)),
  );
  expect(results.map(({ out, err }) => out + err).join()).not.toContain('hunter2');
});
