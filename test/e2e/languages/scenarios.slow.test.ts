/** One set of scenarios for the TypeScript, Python and Go clients, on real nodes behind a faulty proxy. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import { LocalCluster, until } from '../support/local-cluster.ts';
import { startReshard, waitForPlan } from '../support/resharding.ts';
import { type DriverConfig, DriverProcess, type Running } from './driver-process.ts';
import { FaultyProxy } from './faulty-proxy.ts';
import { buildGo, hasGo, NEEDS_GO, NEEDS_PYTHON, PYTHON, pythonHas } from './toolchains.ts';

const DRIVERS = join(import.meta.dirname, 'drivers');
const scratch = mkdtempSync(join(tmpdir(), 'quorate-drivers-'));
const lacksPython = !pythonHas('quorate') && NEEDS_PYTHON;
const lacksGo = !hasGo() && NEEDS_GO;

const CLIENTS: Record<string, { lacks: string | false; command: (config: string) => string[] }> = {
  TypeScript: { lacks: false, command: (config) => [process.execPath, join(DRIVERS, 'driver.ts'), config] },
  Python: { lacks: lacksPython, command: (config) => [PYTHON, join(DRIVERS, 'driver.py'), config, 'blocking'] },
  asyncio: { lacks: lacksPython, command: (config) => [PYTHON, join(DRIVERS, 'driver.py'), config, 'asyncio'] },
  Go: { lacks: lacksGo, command: (config) => [join(scratch, 'driver'), config] },
};

let cluster: LocalCluster;
let other: LocalCluster;
let secure: LocalCluster;
/** Reaches the cluster without a proxy. */
let direct: QuorateClient;

beforeAll(async () => {
  if (!lacksGo) await buildGo(join(DRIVERS, 'go'), join(scratch, 'driver'));
  const small = { nodes: 2, shards: 1, replicas: 2 };
  cluster = await LocalCluster.start({ shards: 2 });
  other = await LocalCluster.start(small);
  secure = await LocalCluster.start({ ...small, secure: true });
  direct = cluster.connect();
});
afterAll(async () => {
  await Promise.all([cluster, other, secure].map((each) => each?.close()));
  rmSync(scratch, { recursive: true });
});

interface Scene {
  /** The driver of a client with default options behind `proxy`. It starts when it is first used. */
  readonly driver: DriverProcess;
  readonly proxy: FaultyProxy;
  /** A prefix for the scenario's keys, and the name of a log. */
  readonly p: string;
  readonly log: string;
  start(config: Partial<DriverConfig>): DriverProcess;
}

let scenes = 0;

/** Runs a scenario with each client: at the same time, unless it changes the cluster. */
function scenario(title: string, play: (scene: Scene) => Promise<void>, { concurrent = true } = {}): void {
  describe(title, () => {
    it.for(Object.keys(CLIENTS))('%s', { concurrent }, async (name, { skip }) => {
      const { lacks, command } = CLIENTS[name]!;
      if (lacks) skip(lacks);
      const proxy = await FaultyProxy.start(cluster.endpoints);
      const drivers: DriverProcess[] = [];
      const start = (config: Partial<DriverConfig>) =>
        drivers[drivers.push(new DriverProcess(command, { endpoints: proxy.endpoints, ...config })) - 1]!;
      const p = `s${++scenes}/`;
      try {
        await play({
          get driver() {
            return drivers[0] ?? start({});
          },
          proxy,
          p,
          log: `{${p}log}`,
          start,
        });
        expect(drivers.map(({ errorOutput }) => errorOutput).join('')).not.toMatch(/DATA RACE|Traceback|Warning/);
      } finally {
        for (const driver of drivers) driver.kill();
        proxy.close();
      }
    });
  });
}

const times = <T>(count: number, make: (i: number) => T): T[] => Array.from({ length: count }, (_, i) => make(i));
const get = (key: string) => ({ op: 'get', key });
const put = (key: string, value: string, options = {}) => ({ op: 'put', key, value, ...options });
const incr = (key: string, by = 1, options = {}) => ({ op: 'incr', key, by, ...options });
const add = (key: string, by: number) => ({ op: 'add', key, by });
const list = (prefix: string, options = {}) => ({ op: 'list', prefix, ...options });
const stored = async (key: string) => (await direct.get(key))?.value.toString() ?? null;
const total = (pairs: unknown) => (pairs as string[][]).reduce((sum, [, value]) => sum + Number(value), 0);

type Watch = Running<[type: string, key: string, value: string, cursor: string]>;
const shown = ({ events }: Watch) =>
  events.filter(([type]) => type !== 'progress').map((event) => event.slice(0, 3).join(' ').trim());
const untilShown = (watch: Watch, event: string) => watch.until(() => shown(watch).includes(event));

scenario('reads and writes keys with conditions, expiry and bounds', async ({ driver, p }) => {
  const [a, n, gone] = [`${p}a`, `${p}n`, `${p}gone`];
  const touch = (key: string) => ({ op: 'touch', key, ttlMs: 90_000 });
  expect(
    await driver.steps(put(a, '', { ifNoneMatch: '*' }), get(a), get(gone), touch(a), touch(gone), incr(n, -2)),
  ).toEqual([true, '', null, true, false, -2]);
  const { revision, expiresInMs } = (await direct.get(a))!;
  expect(expiresInMs).toSatisfy((ms: number) => ms > 30_000 && ms <= 90_000);
  for (const condition of [{ ifNoneMatch: '*' }, { ifMatch: `${revision}0` }])
    expect(await driver.steps(put(a, 'x', condition))).toEqual({ error: 'precondition_failed' });
  expect(await driver.steps(incr(n, 5, { max: 2 }))).toEqual({ error: 'out_of_range' });
  const remove = { op: 'delete', key: a };
  expect(await driver.steps(put(a, 'x', { ifMatch: revision }), remove, remove)).toEqual([true, true, false]);
  const txn = { absent: a, empty: `${p}none/`, steps: [put(a, 'y'), incr(n), get(gone)], otherwise: [get(a)] };
  expect([await driver.call('txn', txn), await driver.call('txn', txn)]).toEqual([
    [true, true, -1, null],
    [false, 'y'],
  ]);
});

scenario('refuses a value that is too large', async ({ start, p }) => {
  const driver = start({ endpoints: cluster.endpoints });
  const large = put(`${p}a`, 'x'.repeat(1_100_000));
  expect(await driver.steps(large)).toEqual({ error: 'value_too_large' });
  const steps = [incr(`${p}n`), large, incr(`${p}n`)];
  expect(await driver.call('batch', { steps })).toEqual([1, { error: 'value_too_large' }, 2]);
});

scenario('keeps binary keys and dot segments apart', async ({ driver, p }) => {
  const names = ['..', '.', 'a/../b', 'b', 'a//b', '%2E%2E/x', 'a b+c?d#e', '\0\xff\xfe', '../../../cluster'];
  const pairs = names
    .map((name) => [p + name, `${name}\xff\n\xe2\x80\xa8`] as const)
    .sort(([a], [b]) => (a < b ? -1 : 1));
  const watch: Watch = driver.start('watch', { prefix: p });
  await untilShown(watch, 'synced');
  await driver.steps(...pairs.map(([key, value]) => put(key, value)));
  expect(await driver.steps(...pairs.map(([key]) => get(key)))).toEqual(pairs.map(([, value]) => value));
  expect(await driver.call('batch', { steps: pairs.map(([key]) => get(key)) })).toEqual(pairs.map(([, each]) => each));
  expect(await driver.steps(list(p), list(`${p}\0\xff`))).toEqual([pairs, pairs.slice(0, 1)]);
  await watch.until(() => shown(watch).length > pairs.length);
  expect(watch.events.filter(([type]) => type === 'put').map((event) => event.slice(1, 3))).toEqual(
    expect.arrayContaining(pairs),
  );
  await driver
    .start('campaign', { name: `${p}x/../lock`, holder: 'me', ttlMs: 9_000 })
    .until(({ length }) => length > 0);
  expect((await direct.inspectLock(`${p}x/../lock`))?.holder).toBe('me');
});

scenario('runs large batches, and lists over several pages', async ({ start, p }) => {
  const driver = start({ timeoutMs: 120_000 });
  const keys = times(2_300, (i) => `${p}k/${1_000 + i}`);
  const large = times(5, (i) => put(`${p}large/${i}`, 'x'.repeat(900_000)));
  const steps = [...keys.map((key) => put(key, '1')), ...large];
  expect(await driver.call('batch', { steps })).toEqual(steps.map(() => true));
  const values = (await driver.call('batch', { steps: large.map(({ key }) => get(key)) })) as string[];
  expect(values.map((value) => value.length)).toEqual(large.map(() => 900_000));
  const n = `${p}n`;
  expect(
    await driver.call('batch', { steps: [incr(n), get(n), incr(n, 9, { max: 5 }), incr(n), get(`${n}o`)] }),
  ).toEqual([1, '1', { error: 'out_of_range' }, 2, null]);
  const prefix = `${p}k/`;
  const pairs = keys.map((key) => [key, '1']);
  const reads = [
    list(prefix, { snapshot: true }),
    list(prefix, { reverse: true, limit: 1_001 }),
    { op: 'count', prefix },
  ];
  expect(await driver.steps(...reads)).toEqual([pairs, pairs.toReversed().slice(0, 1_001), 2_300]);
  const view = { prefix, write: put(keys[0]!, '2'), steps: [get(keys[0]!), list(prefix, { end: keys[2] })] };
  expect(await driver.call('view', view)).toEqual(['1', pairs.slice(0, 2)]);
  expect(await driver.call('deletePrefix', { prefix: p })).toBe(2_306);
});

scenario("shows a transaction its own writes, as the TypeScript client's model does", async ({ driver, p, log }) => {
  const [a, b, c, n] = [`${p}a`, `${p}b`, `${p}c`, `${p}n`];
  await driver.steps(put(a, '1', { ttlMs: 90_000 }), put(b, '2', { ttlMs: 90_000 }), {
    op: 'append',
    key: log,
    value: 'x',
  });
  const entry = (position: number) => `${log}/${String(position).padStart(20, '0')}`;
  const script = [
    [add(a, 4), null],
    [incr(a, 2), null],
    [{ op: 'delete', key: b }, null],
    [put(c, '3'), null],
    [{ op: 'touch', key: c, ttlMs: 90_000 }, null],
    [incr(n, 1), null],
    [incr(n, 2), null],
    [get(b), null],
    [
      list(p, { limit: 2 }),
      [
        [a, '7'],
        [c, '3'],
      ],
    ],
    [list(p, { reverse: true, limit: 1 }), [[n, '3']]],
    [{ op: 'count', prefix: p }, 3],
    [put(b, 'again'), null],
    [{ op: 'append', key: log, value: 'y' }, null],
    [get(log), '2'],
    [get(entry(2)), 'y'],
    [
      list(`${log}/`),
      [
        [entry(1), 'x'],
        [entry(2), 'y'],
      ],
    ],
  ];
  expect(await driver.call('transact', { steps: script.map(([step]) => step) })).toEqual(
    script.map(([, each]) => each),
  );
  const items = await Array.fromAsync(direct.list({ prefix: p }));
  expect(items.map(({ value, expiresInMs }) => `${value} ${expiresInMs !== null}`)).toEqual([
    '7 true',
    'again false',
    '3 true',
    '3 false',
  ]);
  expect(await driver.call('transact', { steps: [put(a, 'no'), { op: 'fail' }] })).toEqual({ error: 'failed' });
  const bounded = [incr(n, 9, { max: 5 }), put(n, '0')];
  expect(await driver.call('transact', { steps: bounded })).toEqual({ error: 'out_of_range' });
  expect([await stored(a), await stored(n)]).toEqual(['7', '3']);
});

scenario('serializes transactions on busy keys and ranges', async ({ start, p }) => {
  const driver = start({ timeoutMs: 120_000 });
  const transact = (...steps: object[]) => driver.call('transact', { steps });
  const claims = times(8, (i) => transact({ op: 'claim', prefix: `${p}seat/`, key: `${p}seat/${i}`, max: 3 }));
  expect((await Promise.all(claims)).flat().sort()).toEqual([...times(5, () => false), true, true, true]);
  const accounts = times(12, (i) => `${p}account/${i}`);
  const states = driver.start('snapshots', { prefix: `${p}account/` });
  let isBusy = true;
  const transfers = times(3, async (i) => {
    let count = 0;
    for (; isBusy; count++)
      expect(await transact(add(accounts[0]!, -1), add(accounts[11 - i]!, 1))).toEqual([null, null]);
    return count;
  });
  // Almost every run that reads the present has a conflict, so these need a snapshot.
  for (const _ of times(3, Number)) {
    const balances = (await transact(...accounts.map(get))) as (string | null)[];
    expect(balances.reduce((sum, each) => sum + Number(each), 0)).toBe(0);
  }
  isBusy = false;
  const moved = String(-(await Promise.all(transfers)).reduce((sum, each) => sum + each));
  expect(await stored(accounts[0]!)).toBe(moved);
  await states.until((events) => (events.at(-1) as string[][] | undefined)?.[0]?.[1] === moved);
  expect(new Set(states.events.map(total))).toEqual(new Set([0]));
});

scenario('applies each write once when responses are lost', async ({ driver, proxy, p, log }) => {
  const [n, faults] = [`${p}n`, ['reset', 'outcome_unknown', 'no_leader', 'none'] as const];
  let writes = 0;
  proxy.handle = ({ method, lose, reject, relay }) => {
    const fault = method === 'GET' ? 'none' : faults[writes++ % faults.length]!;
    if (fault === 'none') relay();
    else if (fault === 'no_leader') reject(fault);
    else lose(fault === 'reset' ? undefined : fault);
  };
  const once = [incr(n), put(`${p}a`, '1', { ifNoneMatch: '*' }), { op: 'delete', key: `${p}a` }];
  expect(await driver.steps(...once, { op: 'append', key: log, value: 'x' })).toEqual([1, true, true, 1]);
  expect(await driver.call('batch', { steps: [get(n), incr(n), incr(n), incr(`${p}m`)] })).toEqual(['1', 2, 3, 1]);
  const txn = { absent: `${p}b`, empty: `${p}none/`, steps: [put(`${p}b`, '1'), incr(n)], otherwise: [] };
  expect(await driver.call('txn', txn)).toEqual([true, true, 4]);
  expect(await driver.call('transact', { steps: [add(n, 1)] })).toEqual([null]);
  expect([await stored(n), await stored(log)]).toEqual(['5', '1']);
  expect(writes).toBeGreaterThanOrEqual(7 * faults.length);
});

scenario('tells an unknown outcome from a write that was not applied', async ({ start, proxy, p }) => {
  const [driver, n] = [start({ timeoutMs: 3_000 }), `${p}n`];
  expect(await driver.steps(get(n))).toEqual([null]);
  proxy.handle = ({ method, reject, relay }) => (method === 'GET' ? relay() : reject('no_leader'));
  expect(await driver.steps(incr(n))).toEqual({ error: 'no_leader' });
  proxy.handle = ({ method, lose, relay }) => (method === 'GET' ? relay() : lose());
  const { error, idempotencyKey } = (await driver.steps(incr(n))) as Record<string, string>;
  expect([error, await stored(n)]).toEqual(['outcome_unknown', '1']);
  // A refusal says nothing about the attempt before it.
  let writes = 0;
  proxy.handle = ({ method, lose, reject, relay }) =>
    method === 'GET' ? relay() : writes++ === 0 ? lose() : reject('permission_denied');
  expect(await driver.call('transact', { steps: [add(`${p}m`, 1)] })).toMatchObject({ error: 'outcome_unknown' });
  writes = 0;
  expect(await driver.call('batch', { steps: [incr(`${p}m`)] })).toEqual([{ error: 'outcome_unknown' }]);
  proxy.handle = ({ relay }) => relay();
  expect(await driver.steps(incr(n, 1, { idempotencyKey }), get(`${p}m`))).toEqual([1, '2']);
});

scenario('tells each of 20 holders that are cut off before the next gets its lock', async ({ driver, proxy, p }) => {
  const lease = driver.start('lease', { key: `${p}leased`, ttlMs: 6_000 });
  const holders: Running<number>[] = [];
  for (const i of times(20, Number)) {
    holders.push(driver.start('campaign', { name: `${p}${i}`, holder: 'first', ttlMs: 6_000 }));
    // The cut then meets the holders at all points between two renewals.
    await Promise.all([holders[i]!.until(({ length }) => length > 0), sleep(100)]);
  }
  const successors = holders.map(async (_, i) => {
    await using lock = await direct.lock(`${p}${i}`);
    return { atMs: Date.now(), token: Number(lock.token) };
  });
  // Longer than the TTL, so that only renewals keep the locks.
  await sleep(6_500);
  expect([holders.map(({ events }) => events.length), await stored(`${p}leased`)]).toEqual([
    times(20, () => 1),
    'leased',
  ]);
  proxy.isCut = true;
  for (const [i, { atMs, token }] of (await Promise.all(successors)).entries()) {
    expect(await holders[i]!.ended).toEqual({ error: 'lost' });
    expect(holders[i]!.events[0]).toBeLessThan(token);
    expect(holders[i]!.events[1]).toBeLessThan(atMs);
  }
  expect(await lease.ended).toEqual({ error: 'lost' });
});

scenario('passes leadership on, and notices a lock that was broken', async ({ driver, p }) => {
  const [name, ttlMs] = [`${p}leader`, 9_000];
  const leaders = driver.start('observe', { name });
  const untilLeader = (leader: string) => leaders.until((events) => events.at(-1) === leader);
  await untilLeader('');
  const first = driver.start('campaign', { name, holder: 'a', ttlMs });
  await untilLeader('a');
  expect(await driver.call('campaign', { name, holder: 'x', ttlMs, waitMs: 200 })).toEqual({ error: 'lock_held' });
  const second = driver.start('campaign', { name, holder: 'b', ttlMs });
  await until('a waiter', 30_000, async () => (await direct.inspectLock(name))?.waiters === 1);
  await first.until(({ length }) => length > 0);
  expect(await first.cancel()).toBeNull();
  await second.until(({ length }) => length > 0);
  await direct.admin.endLease((await direct.get(name))!.lease!);
  expect(await second.ended).toEqual({ error: 'lost' });
  await untilLeader('');
  expect(leaders.events).toEqual(['', 'a', 'b', '']);
  const lease = driver.start('lease', { key: `${p}leased`, ttlMs: 60_000 });
  await lease.until(({ length }) => length > 0);
  await lease.cancel();
  expect(await stored(`${p}leased`)).toBeNull();
});

scenario('starts a watch over when its cursor has expired', async ({ driver, proxy, p }) => {
  await direct.put(`${p}kept`, '1');
  const data = { key: `${p}old`, key_encoding: 'utf8', value: 'x', encoding: 'utf8', content_type: 'text/plain' };
  const old = `event: put\nid: expired\ndata: ${JSON.stringify({ ...data, revision: '1', version: 1 })}\n\n`;
  proxy.handle = ({ url, relay, reject, stream }) => {
    if (url.searchParams.get('cursor') === 'expired') reject('cursor_expired');
    else if (url.pathname === '/v1/watch' && proxy.watches.length === 1) stream(`${old}event: put\nid: cut-off\n`);
    else relay();
  };
  const watch: Watch = driver.start('watch', { prefix: p, initial: true });
  await untilShown(watch, 'synced');
  expect(shown(watch)).toEqual([`put ${p}old x`, 'reset', `put ${p}kept 1`, 'synced']);
  expect(await driver.call('watch', { prefix: p, cursor: 'expired' })).toEqual({ error: 'cursor_expired' });

  // These values are too large for their events, and all but the last are gone before the watch resumes.
  const cursor = watch.events.at(-1)![3];
  for (const key of ['replaced', 'deleted']) await direct.put(p + key, 'x'.repeat(5_000));
  await Promise.all([direct.put(`${p}replaced`, 'y'.repeat(5_000)), direct.delete(`${p}deleted`)]);
  const resumed: Watch = driver.start('watch', { prefix: p, cursor });
  await resumed.until(() => shown(resumed).length >= 3);
  expect(shown(resumed).sort()).toEqual([`delete ${p}deleted`, `put ${p}replaced ${'y'.repeat(5_000)}`, 'synced']);
});

scenario('consumes each entry once, and stops at a failure or a gap', async ({ start, proxy, p, log }) => {
  const append = (...entries: object[][]) => direct.transact((tx) => entries.map((steps) => tx.appendJson(log, steps)));
  const [n, driver] = [`${p}n`, start({})];
  // Together, the first entries write more keys than one transaction may.
  await append(...times(4, (i) => [incr(n), ...times(300, (k) => put(`${p}${i}/${k}`, '1'))]));
  await append(...times(300, () => [add(n, 1)]));
  let commits = 0;
  proxy.handle = ({ url, lose, relay }) => (url.pathname === '/v1/txn' && commits++ % 3 === 1 ? lose() : relay());
  const consumers = [driver, start({})].map((each) => each.start('consume', { log, follow: true }));
  await until('the entries', 60_000, async () => Number(await stored(n)) >= 304);
  await append([incr(n)], [incr(n), { op: 'fail' }], [incr(n)]);
  for (const { ended } of consumers) expect(await ended).toEqual({ error: 'failed' });
  expect([await stored(n), (await direct.log(log).info()).consumers]).toMatchObject(['305', [{ position: '305' }]]);
  expect(await driver.call('trim', { log, before: 400 })).toBe(305);
  expect(await driver.call('read', { log })).toEqual({ error: 'log_truncated' });
  const reader = driver.start<[number]>('read', { log, after: 'oldest' });
  await reader.ended;
  expect(reader.events.map(([position]) => position)).toEqual([306, 307]);
  await direct.log(log).trim(307, { force: true });
  expect(await driver.call('consume', { log, follow: false })).toEqual({ error: 'log_truncated' });
});

scenario('never uses another cluster at one of its addresses', async ({ start, proxy, p }) => {
  const n = `${p}n`;
  proxy.targets[0] = other.endpoints[0]!;
  const drivers = times(3, () => start({ timeoutMs: 8_000 }));
  for (const driver of drivers) expect(await driver.steps(...times(4, () => incr(n)))).toHaveLength(4);
  expect(await stored(n)).toBe('12');
  proxy.targets.fill(other.endpoints[0]!);
  expect(await drivers[0]!.steps(incr(n))).toEqual({ error: 'wrong_cluster' });
  expect(await other.connect().get(n)).toBeNull();
});

scenario('keeps a lock, a lease and a watch when its token is replaced', async ({ start, p }) => {
  const admin = secure.connect();
  const [tokenFile, caFile] = [join(scratch, `${p.slice(0, -1)}.token`), join(secure.dir, 'certs/ca.crt')];
  const role = p.slice(0, -1);
  await admin.admin.putRole(role, [{ prefix: p, access: 'readwrite' }]);
  const issue = async () => {
    const { id, token } = await admin.admin.createToken({ name: role, roles: [role] });
    writeFileSync(tokenFile, `${token}\n`);
    return id;
  };
  const first = await issue();
  const driver = start({ endpoints: secure.endpoints, tokenFile, caFile });
  const lock = driver.start('campaign', { name: `${p}lock`, holder: 'me', ttlMs: 6_000 });
  const lease = driver.start('lease', { key: `${p}leased`, ttlMs: 6_000 });
  const watch: Watch = driver.start('watch', { prefix: `${p}w` });
  for (const each of [lock, lease, watch]) await each.until(({ length }) => length > 0);
  expect(await driver.steps(get('elsewhere'))).toEqual({ error: 'permission_denied' });
  await issue();
  await admin.admin.revokeToken(first);
  await sleep(7_000);
  expect(await driver.steps(put(`${p}w`, '1'), get(`${p}leased`))).toEqual([true, 'leased']);
  await untilShown(watch, `put ${p}w 1`);
  expect([await lock.cancel(), await admin.get(`${p}lock`)]).toEqual([null, null]);
});

/** Counts up through a counter, a log and a consumer, beside a watch and a lock, while `disturb` runs. */
async function expectToContinue({ driver, p, log }: Scene, disturb: () => Promise<void>): Promise<void> {
  const watch: Watch = driver.start('watch', { prefix: `${p}n`, initial: true });
  await untilShown(watch, 'synced');
  const lock = driver.start('campaign', { name: `${p}lock`, holder: 'me', ttlMs: 15_000 });
  await lock.until(({ length }) => length > 0);
  const reader = driver.start<[number]>('read', { log, follow: true });
  driver.start('consume', { log, follow: true });
  let [count, last] = [0, Number.POSITIVE_INFINITY];
  const disturbed = disturb().finally(() => (last = count + 8));
  for (; count < last; count++) {
    const entry = { op: 'append', key: log, value: JSON.stringify([incr(`${p}consumed`)]) };
    expect(await driver.steps(incr(`${p}n${count % 4}`), entry)).toEqual([Math.floor(count / 4) + 1, count + 1]);
    await sleep(20);
  }
  await disturbed;
  const changes = times(count, (i) => `put ${p}n${i % 4} ${Math.floor(i / 4) + 1}`);
  await watch.until(() => shown(watch).length > count);
  const ofKey = (events: string[]) => times(4, (i) => events.filter((event) => event.includes(`${p}n${i}`)));
  expect([ofKey(shown(watch)), shown(watch).length]).toEqual([ofKey(changes), count + 1]);
  await reader.until(({ length }) => length >= count);
  expect(reader.events.map(([position]) => position)).toEqual(times(count, (i) => i + 1));
  await until('the consumer', 60_000, async () => (await direct.log(log).info()).consumers[0]?.lag === 0);
  expect([await stored(`${p}consumed`), await lock.cancel()]).toEqual([String(count), null]);
}

scenario(
  'continues when the node of its watch dies',
  async (scene) => {
    const { watches } = scene.proxy;
    await expectToContinue(scene, async () => {
      await cluster.kill(cluster.nodes.find(({ http }) => http === watches[0]!.origin)!);
      await until('another connection', 60_000, async () => watches.length > 1);
    }).finally(() => Promise.all(cluster.nodes.map((node) => cluster.whenReady(node))));
    expect(watches.at(-1)!.searchParams.has('cursor')).toBe(true);
  },
  { concurrent: false },
);

scenario(
  'continues through a reshard',
  (scene) =>
    expectToContinue(scene, async () => {
      const { id } = await startReshard(cluster, (await cluster.map()).shards.length === 2 ? 3 : 2);
      expect((await waitForPlan(cluster, id)).state).toBe('done');
    }),
  { concurrent: false },
);
