/** Tests the limits of roles, and what lists and watches do when their client is short of memory or places. */
import { expect, it, vi } from 'vitest';
import { ANONYMOUS } from '../../../src/kv/api/auth/access.ts';
import { type Allowance, type Reservation, type Size, UNLIMITED } from '../../../src/kv/api/limits/allowance.ts';
import { kvMachineOf } from '../../../src/kv/cluster/replica/state-access.ts';
import { delay } from '../../../src/kv/cluster/rpc/waiting.ts';
import type { ClusterNode } from '../../../src/kv/node/cluster-node.ts';
import { BytePool, Claim, Share } from '../../../src/kv/server/admission/byte-pool.ts';
import { Clients, RequestClaim } from '../../../src/kv/server/admission/clients.ts';
import { TurnScheduler } from '../../../src/kv/server/admission/turn-scheduler.ts';
import { listRequest, SimCluster } from '../../support/sim-cluster.ts';
import { APP_GRANTS, secureCluster } from './secure-cluster.ts';

const KIB = 1_024;
const ALL_KEYS = listRequest();

const contextOf = (allowance: Partial<Allowance>) => ({
  timeoutMs: 8_000,
  noForward: false,
  requestId: 'test',
  allowance: { ...UNLIMITED, ...allowance },
});

/** A reservation that never grows without waiting, and records what it has waited for. */
function tightReservation(grants: boolean): Reservation & { readonly reserved: number[] } {
  const reserved: number[] = [];
  const reservation = new Claim(new Share(new BytePool(0), new TurnScheduler().anonymous)).reservation('category');
  const reserve = async (size: Size) => reserved.push(typeof size === 'number' ? size : size()) > 0 && grants;
  return Object.assign(reservation, { reserved, set() {}, trySet: () => false, reserve });
}

function watch({ kv }: ClusterNode, allowance: Partial<Allowance>, initial = false) {
  const filter = { kind: 'prefix', bytes: Buffer.alloc(0) } as const;
  return kv.watch({ filter, initial, cursor: null, encode: ({ kind }) => `${kind} ` }, contextOf(allowance));
}

it("applies the lowest limits of a token's roles, and keeps them in exports", async () => {
  const { asRoot, call } = await secureCluster();
  const limits = { requests_per_second: 10, watches: 5 };
  expect((await asRoot('PUT /v1/admin/roles/app', { grants: APP_GRANTS, limits })).json()).toMatchObject({ limits });
  await asRoot('PUT /v1/admin/roles/slow', { grants: [], limits: { requests_per_second: 99, watches: 0 } });
  const { token } = (await asRoot('POST /v1/admin/tokens', { name: 't', roles: ['app', 'slow'] })).json();
  expect((await call(token, 'GET /v1/whoami')).json().limits).toEqual({ requests_per_second: 10, watches: 0 });
  expect((await asRoot('GET /v1/admin/access')).json().roles[0]).toMatchObject({ name: 'app', limits });
  for (const invalid of [{ requests_per_second: 0 }, { watches: -1 }, { inflight_bytes: 1 }, { rate: 1 }]) {
    expect((await asRoot('PUT /v1/admin/roles/app', { grants: [], limits: invalid })).status).toBe(400);
  }
});

it('limits the watches of a role, and at the limit of the node ends one of the client that has the most', {
  tags: 'slow',
}, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const open = (client: string, maxWatches = 9_999) =>
    cluster.settle(watch(cluster.node('n1'), { client, maxWatches }));
  const first = await open('large');
  expect(await open('large', 1)).toMatchObject({ error: { detail: expect.stringContaining('role allows 1') } });
  const more = Array.from({ length: 1_000 }, () => watch(cluster.node('n1'), { client: 'large' }));
  expect((await cluster.settle(Promise.all(more))).filter(({ ok }) => ok)).toHaveLength(999);
  expect([(await open('small')).ok, (await open('large')).ok]).toEqual([true, false]);
  expect(first.ok && (await first.value.next())).toBe('synced error ');
});

it('refuses a list and an initial state for which there is no memory, before reading anything', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const [node, short] = [cluster.node('n1'), { reservation: () => tightReservation(false) }];
  expect(await node.kv.list(ALL_KEYS, contextOf(short))).toMatchObject({ error: { code: 'overloaded' } });
  expect(await watch(node, short, true)).toMatchObject({ error: { code: 'overloaded' } });
});

it('counts the values that a list of keys has read', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const reservation = tightReservation(true);
  await cluster.put('n1', 'a', 'x'.repeat(200 * KIB));
  await cluster.settle(
    cluster.node('n1').kv.list({ ...ALL_KEYS, keysOnly: true }, contextOf({ reservation: () => reservation })),
  );
  expect(reservation.recentBytes).toBeGreaterThan(200 * KIB);
});

it('reserves less for small lists, and starts a list over with more if it outgrows that', {
  tags: 'slow',
}, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const reservation = tightReservation(true);
  const list = () =>
    cluster.settle(cluster.node('n1').kv.list(ALL_KEYS, contextOf({ reservation: () => reservation })));
  for (let i = 0; i < 2; i++) await list();
  for (const key of 'abc') await cluster.put('n1', key, 'x'.repeat(200 * KIB));
  expect(await list()).toMatchObject({ items: { length: 3 }, next: null });
  expect(reservation.reserved.map((bytes) => bytes / KIB)).toEqual([12_288, 128, 128, 12_288]);
});

/** Returns a cluster of one shard whose replicas take `readMs` to read a page. */
async function withSlowPages(readMs: number): Promise<SimCluster> {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  for (const [id, { clock }] of cluster.machines) {
    const machine = kvMachineOf(cluster.replica(id, 1));
    const listPage = machine.listPage.bind(machine);
    vi.spyOn(machine, 'listPage').mockImplementation((page) => delay(clock!, readMs).then(() => listPage(page)));
  }
  return cluster;
}

it('answers 429 to the lists that get no turn at reading a page', { tags: 'slow' }, async () => {
  const cluster = await withSlowPages(100);
  const context = { ...contextOf({}), timeoutMs: 500 };
  const lists = Array.from({ length: 100 }, () => cluster.node('n1').kv.list(ALL_KEYS, context));
  const outcomes = (await cluster.settle(Promise.all(lists))).map((each) =>
    'error' in each ? each.error.code : 'page',
  );
  expect(new Set(outcomes)).toEqual(new Set(['page', 'overloaded']));
});

it.each([
  ['overloaded', 'its client runs short of memory', true, false],
  ['unavailable', 'its client was short of memory only before', false, false],
  ['no_leader', 'its client runs short of memory during an outage', true, true],
])('reports a list that times out as %s if %s', { tags: 'slow' }, async (code, _, isShort, isIsolated) => {
  const cluster = await withSlowPages(600);
  if (isIsolated) cluster.isolate('n1');
  if (isIsolated) await cluster.scheduler.runFor(6_000);
  const allowance = new RequestClaim(new Clients(64 * KIB).of(ANONYMOUS, 'address', false));
  const exhaust = (): void => {
    while (allowance.reservation('other').trySet(32 * KIB));
  };
  exhaust();
  const listed = cluster.node('n1').kv.list(ALL_KEYS, { ...contextOf({}), timeoutMs: 500, allowance });
  if (isShort) exhaust();
  expect(await cluster.settle(listed)).toMatchObject({ error: { code } });
});
