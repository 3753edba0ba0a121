/** The CLI's commands for counters, sessions, transactions, watches, leases and locks, against a real cluster. */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, expect, test } from 'vitest';
import { runInProcess } from '../kv/cli/fake-node.ts';
import { runCli } from '../kv/cli/run-cli.ts';
import { Child } from '../support/child.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { startCluster } from './support/embedded.ts';
import { PROGRAM } from './support/program.ts';

const cluster = await startCluster();
const { client } = cluster;
afterAll(() => cluster.close());

const env = { QUORATE_ENDPOINTS: cluster.endpoints.join() };
const quorate = (line: string, stdin = '') => runInProcess(line.split(' '), { env, stdin });
const lock = (line: string, script: string) => runCli(['lock', ...line.split(' '), '--', 'sh', '-c', script], { env });
const QUORATE = `'${process.execPath}' '${PROGRAM}'`;

test('incr, touch and del --prefix', async () => {
  expect((await quorate('incr n/a')).out).toBe('1\n');
  expect((await quorate('incr n/a -9007199254740996')).out).toBe('-9007199254740995\n');
  expect(JSON.parse((await quorate('incr n/b 5 --ttl 1h -o json')).out)).toMatchObject({ key: 'n/b', value: '5' });
  expect((await quorate('touch n/a --ttl 1h')).out).toMatch(/^touched n\/a/);
  expect((await client.get('n/a'))?.expiresInMs).toBeGreaterThan(0);
  expect((await quorate('del --prefix n/')).out).toBe('deleted 2 keys\n');
  expect(await quorate('touch n/a --ttl 1h')).toMatchObject({ exit: 1, err: 'quorate: key not found: n/a\n' });
});

test('incr --min --max', async () => {
  expect((await quorate('incr bounded -2 --min -2 --max 0')).out).toBe('-2\n');
  const err = expect.stringContaining('would become -3, which is below min -2');
  expect(await quorate('incr bounded -1 --min -2')).toMatchObject({ exit: 1, out: '', err });
});

test('del --start --end', async () => {
  await Promise.all(['r/1', 'r/2', 'r/3', 'r/4'].map((key) => client.put(key, '')));
  expect((await quorate('del --start r/2 --end r/4')).out).toBe('deleted 2 keys\n');
  expect((await quorate('del --prefix r/ --end r/4')).out).toBe('deleted 1 key\n');
  expect((await quorate('list r/')).out).toBe('r/4\n');
});

test.each([
  'del',
  'del k --prefix p',
  'del --prefix=',
  'del --start a',
  'del --end b',
  'del --prefix a --end=',
  'del k --start a --end b',
  'incr k 1.5',
  'incr k --max x',
  'incr k --min 1 --max 0',
  'touch k',
  'txn -',
  'txn /no/such/file',
  'watch p --key k',
  'lease',
  'lease grant --ttl 5ms',
  'put k v --lease 1 --ttl 1s',
  'lock l',
  'lock l --tll 5s -- true',
  'lock l --ttl 5ms -- true',
])('%s is a usage error', async (line) => {
  expect(await quorate(line)).toMatchObject({ exit: 2, out: '' });
});

test('keeps a session in a file', async () => {
  const directory = temporaryDirectory();
  const file = join(directory, 'token');
  await quorate(`put s v --session ${file}`);
  expect(readFileSync(file, 'utf8')).not.toBe('');
  expect((await quorate(`get s --consistency session --session ${file}`)).out).toBe('v');
});

test('txn prints the branch that ran', async () => {
  const txn = JSON.stringify({
    compare: [{ key: 'owner', exists: false }],
    success: [{ op: 'put', key: 'owner', value: 'ada' }],
    failure: [{ op: 'get', key: 'owner' }],
  });
  expect(await quorate('txn -', txn)).toMatchObject({
    exit: 0,
    out: expect.stringMatching(/^succeeded.*put +owner +201/s),
  });
  expect(await quorate('txn -', txn)).toMatchObject({ exit: 1, out: expect.stringMatching(/^failed.*200 +\d+ +ada/s) });
  expect(await quorate('txn -', '{"success":[null]}')).toMatchObject({
    exit: 2,
    err: expect.stringContaining('success'),
  });
});

test('watch prints initial keys and resumes from a cursor', async () => {
  const watch = client.watch({ prefix: 'w/' });
  const { cursor } = (await watch.next()).value!;
  await watch.return();
  const { revision } = await client.put('w/a', 'x\ny');
  expect((await quorate('watch w/ --initial --limit 1')).out).toBe(`put w/a  revision ${revision}  x\\ny\n`);
  await client.delete('w/a');
  const lines = (await quorate(`watch w/ --cursor=${cursor} --limit 2 -o json`)).out.trim().split('\n');
  expect(lines.map((line) => JSON.parse(line))).toMatchObject([
    { event: 'synced' },
    { event: 'put', value: 'x\ny' },
    { event: 'delete', key: 'w/a' },
  ]);
});

const start = (line: string) =>
  new Child(process.execPath, [PROGRAM, ...line.split(' ')], { env: { ...process.env, ...env } }).process;

test('a lease is shown with its keys, left out of an export, kept alive and revoked', async () => {
  const id = (await quorate('lease grant --ttl 1m')).out.trim();
  await quorate(`put up/a 1 --lease ${id}`);
  expect(JSON.parse((await quorate('get up/a -o json')).out)).toMatchObject({ lease: id });
  expect((await quorate('list up/ -l')).out).toContain(`lease ${id}`);
  expect((await quorate(`lease renew ${id}`)).out).toBe(`renewed ${id}  ttl 1m\n`);
  expect((await quorate(`lease show ${id}`)).out).toMatch(/ttl 1m {2}expires in .* 1 key\nup\/a\n$/);
  expect(await quorate('export up/')).toMatchObject({ out: '', err: 'warning: skipped 1 key with a lease\n' });
  const keeper = start(`lease keep-alive ${id} --revoke`);
  await once(keeper.stderr!, 'data');
  keeper.kill('SIGTERM');
  expect([await once(keeper, 'exit'), await client.get('up/a')]).toEqual([[0, null], null]);
  for (const line of ['lease renew', 'lease keep-alive', 'lease show', 'lease revoke', 'put up/a 1 --lease'])
    expect(await quorate(`${line} ${id}`)).toMatchObject({ exit: 1, err: expect.stringContaining(id) });
  expect((await quorate(`lease revoke ${(await client.grantLease()).id}`)).out).toMatch(/^revoked /);
});

test('lock leaves the queue when it is interrupted, as lock-status shows', async () => {
  const held = await client.lock('queue', { holder: 'ada' });
  const waiter = start('lock queue --ttl 1h -- true');
  const status = async () => (await quorate('lock-status queue')).out;
  await expect.poll(status, { timeout: 10_000 }).toBe(`queue  holder ada  token ${held.token}  1 waiter\n`);
  waiter.kill('SIGINT');
  expect(await once(waiter, 'exit')).toEqual([null, 'SIGINT']);
  await held.release();
  expect(await quorate('lock-status queue')).toMatchObject({ exit: 1, err: 'quorate: lock not held: queue\n' });
});

test('lock waits, passes on the token and the exit code, and releases', async () => {
  const held = await client.lock('l');
  const waiting = lock('l', 'echo $QUORATE_FENCING_TOKEN; exit 7');
  expect(await lock('l --no-wait', 'echo ran')).toMatchObject({ exit: 1, out: '' });
  await held.release();
  const { exit, out } = await waiting;
  expect([exit, BigInt(out) > held.token, await client.get('l')]).toEqual([7, true, null]);
});

// The output pipes stay open, and these tests time out, if `sleep` survives.
test('lock kills the command and its children when the lock is lost', async () => {
  const breakLock = `${QUORATE} lease revoke $(echo "$QUORATE_LOCK_VALUE" | cut -d'"' -f4) --force --yes`;
  const result = await lock('lost --ttl 3s', `trap '' TERM; ${breakLock}; sleep 60; true`);
  expect(result).toMatchObject({ exit: 1, err: expect.stringContaining('lock lost was lost') });
});

test('lock releases after SIGTERM and after a command that cannot start', async () => {
  expect((await lock('term', 'sleep 60 & kill $PPID; wait')).exit).toBe(143);
  expect((await quorate('lock term --no-wait -- /no/such/program')).err).toContain('cannot run /no/such/program');
  expect(await client.get('term')).toBeNull();
});

test('lock rejects the name of a record, and a write to the key of a held lock', async () => {
  for (const write of ['put users/42 Ada', 'del --prefix users/42 --yes']) {
    const err = expect.stringMatching(/stores a held lock.*quorate lease revoke [0-9a-f]{32} --force/);
    expect(await lock('users/42', `${QUORATE} ${write}`)).toMatchObject({ exit: 1, err });
  }
  await client.put('users/42', 'Ada');
  expect(await lock('users/42 --max-wait 20s', 'echo ran')).toMatchObject({
    exit: 1,
    out: '',
    err: expect.stringMatching(/users\/42 is not a lock.* locks\/users\/42; the command was not run/),
  });
  expect((await quorate('get users/42')).out).toBe('Ada');
});
