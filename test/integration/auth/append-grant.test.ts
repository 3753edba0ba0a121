/** The grant `append` allows appending to logs and reading them, and nothing else. */
import { beforeAll, expect, it } from 'vitest';
import { OK } from '../../../src/kv/chaos/support/resp-client.ts';
import { controllerCommandSchema, LEVEL_5, LEVEL_6, requiredLevel } from '../../../src/shardctrl/index.ts';
import { SimRedis } from '../../support/sim-redis.ts';
import { TappedClient } from '../client/tapped-client.ts';
import { type SecureCluster, secureCluster } from './secure-cluster.ts';

const GRANTS = [{ prefix: '{a}', access: 'append' }] as const;
const ENTRY = '{a}log/00000000000000000001';
const append = (key: string) => ({ op: 'append', key, value: '7' });

let secure: SecureCluster;
let token: string;

beforeAll(async () => {
  secure = await secureCluster();
  ({ token } = await secure.issue('auditor', [...GRANTS]));
  await secure.asRoot('POST /v1/txn', { success: [append('{a}log')] });
});

it('lets the client append in every way, without one denied request', async () => {
  const { client } = new TappedClient(secure.cluster, { token });
  const denials = () => secure.cluster.audited.filter((record) => JSON.stringify(record).includes('denied')).length;
  const before = denials();
  const play = async () => {
    const log = client.log('{a}all');
    const first = await log.append('1', { ttl: '1h', idempotencyKey: 'first' });
    expect(await log.append('1', { ttl: '1h', idempotencyKey: 'first' })).toEqual(first);
    await log.append('2', { ifMatch: first.revision });
    await Promise.all(['3', '4', '5'].map((value) => log.append(value)));
    await client.transact((tx) => {
      tx.append('{a}all', '6');
      tx.append('{a}all', '7');
    });
    const expecting = (count: string) => client.txn().ifValue('{a}all', count).append('{a}all', '8').commit();
    expect([(await expecting('6')).succeeded, (await expecting('7')).succeeded]).toEqual([false, true]);
    expect((await client.txn().ifAbsent('{a}new').append('{a}new', '1').commit()).succeeded).toBe(true);
  };
  await secure.cluster.settle(play());
  expect((await secure.asRoot('GET /v1/kv/%7Ba%7Dall')).text).toBe('8');
  expect(denials()).toBe(before);
  await secure.call(token, 'GET /v1/kv/%7Ba%7Dall');
  expect(denials()).toBe(before + 1);
});

it('lets the client read and follow a log, but not consume, trim or delete it', async () => {
  const { client } = new TappedClient(secure.cluster, { token });
  const log = client.log('{a}read');
  const play = async () => {
    await log.append('first');
    const entries = log.read({ follow: true });
    expect((await entries.next()).value).toMatchObject({ position: '1' });
    const waiting = entries.next();
    await log.append('second');
    expect((await waiting).value).toMatchObject({ position: '2', value: Buffer.from('second') });
    await entries.return();
    expect(await log.info()).toMatchObject({ first: '1', last: '2' });
    const others = [
      () => log.consume('c', () => {}),
      () => log.trim(2),
      () => log.delete(),
      () => client.log('{b}').info(),
    ];
    for (const call of others) await expect(call()).rejects.toMatchObject({ code: 'permission_denied' });
  };
  await secure.cluster.settle(play());
});

it.each([
  { op: 'get', key: '{a}log' },
  { op: 'get', key: ENTRY },
  { op: 'put', key: '{a}other', value: 'v' },
  { op: 'delete', key: ENTRY },
  { op: 'touch', key: ENTRY, ttl: '1s' },
  { op: 'incr', key: '{a}log' },
  append('{b}log'),
  append(ENTRY),
  append('{a}log/.consumers'),
  append('{a}log/.consumers/billing'),
])('denies $op of $key in a batch and in a transaction', async (op) => {
  const batch = await secure.call(token, 'POST /v1/batch', { body: { ops: [op, append('{a}batch')] } });
  expect(batch.json().results).toMatchObject([{ status: 403 }, { position: expect.any(String) }]);
  const txn = await secure.call(token, 'POST /v1/txn', { body: { success: [append('{a}log')], failure: [op] } });
  expect(txn.status).toBe(403);
});

it.each([
  { key: '{a}other', exists: true },
  { key: ENTRY, value: '7' },
  { key: '{a}log', value: 'a guess' },
  { prefix: '{a}log', exists: true },
])('denies the comparison %j', async (compare) => {
  const body = { compare: [compare], success: [append('{a}log')] };
  expect((await secure.call(token, 'POST /v1/txn', { body })).status).toBe(403);
});

it('shows and changes nothing over Redis', async () => {
  const all = await secure.issue('all', [{ prefix: '', access: 'append' }]);
  await secure.asRoot('PUT /v1/kv/redis/0/%7Bk%7D', 1);
  const redis = new SimRedis(secure.cluster).connect('n1');
  expect(await redis.call(['auth', all.token])).toEqual(OK);
  expect(await redis.run('keys *', 'dbsize', 'scan 0')).toEqual([[], 0, ['0', []]]);
  const lines = ['get {k}', 'exists {k}', 'append {k} 1', 'incr {k}', 'flushall', 'publish {k} m', 'subscribe {k}'];
  for (const line of lines) expect(await redis.call(line), line).toEqual({ '-': expect.stringMatching(/^NOPERM /) });
});

it('is not stored below feature level 6', async () => {
  const { asRoot } = await secureCluster({ level: LEVEL_5 });
  const rejection = { code: 'upgrade_required', detail: expect.stringContaining('the grant append') };
  const roles = [{ name: 'auditor', grants: GRANTS }];
  expect((await asRoot('PUT /v1/admin/roles/auditor', { grants: GRANTS })).json()).toMatchObject(rejection);
  // A restore begins with this dry run, before it closes the cluster.
  expect((await asRoot('PUT /v1/admin/access', { roles, tokens: [], dry_run: true })).json()).toMatchObject(rejection);
  const entries = { roles, tokens: [] };
  for (const command of [
    { kind: 'put_access', ...entries },
    { kind: 'import_access', ...entries, keepUsedRoles: false, dryRun: false },
  ] as const) {
    expect(requiredLevel(controllerCommandSchema.parse(command))).toBe(LEVEL_6);
  }
});
