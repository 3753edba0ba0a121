/** How new, changed and revoked tokens reach the nodes, with and without a reachable controller. */
import { expect, it, vi } from 'vitest';
import { formatToken } from '../../../src/kv/api/auth/token.ts';
import { hashToken } from '../../../src/kv/auth/authenticator.ts';
import { ControllerClient } from '../../../src/kv/cluster/map/controller-client.ts';
import { propose } from '../../../src/kv/cluster/rpc/waiting.ts';
import { type ControllerCommand, encodeControllerCommand } from '../../../src/shardctrl/index.ts';
import type { SimCluster } from '../../support/sim-cluster.ts';
import { untilDecommissioned } from '../peers/decommission-helpers.ts';
import { APP_GRANTS, CACHE_MS, secureCluster } from './secure-cluster.ts';

const UNKNOWN = formatToken(Buffer.alloc(32));

/** Commits a change as if the node that handled it had died before telling the others. */
const commitSilently = (cluster: SimCluster, command: ControllerCommand) =>
  cluster.settle(propose(cluster.replica(cluster.leaderOf(0)!, 0), encodeControllerCommand(command, 0)));

it('applies a creation and a revocation on all healthy nodes before it responds', async () => {
  const { cluster, asRoot, issue, statusAt } = await secureCluster({ nodes: 4 });
  const { id, token } = await issue();
  for (const node of cluster.machines.keys()) expect(await statusAt(node, token)).toBe(200);
  expect(JSON.stringify([cluster.controller().access(), cluster.audited])).not.toContain(token);
  await asRoot(`DELETE /v1/admin/tokens/${id}`);
  for (const node of cluster.machines.keys()) expect(await statusAt(node, token)).toBe(401);
});

it('accepts a new token at once, and ends its watches within 2 s, even if no node is told', async () => {
  const { cluster, watch, statusAt } = await secureCluster({ nodes: 4 });
  expect(await statusAt('n4', UNKNOWN)).toBe(401);
  const stored = { hash: hashToken(UNKNOWN), name: 't', roles: ['admin'], created_ms: 0, expires_ms: null };
  await commitSilently(cluster, { kind: 'put_access', roles: [], tokens: [stored] });
  expect(await statusAt('n4', UNKNOWN)).toBe(200);
  const watches = [await watch(UNKNOWN, 'key=k', 'n2'), await watch(UNKNOWN, 'key=k', 'n4')];
  await commitSilently(cluster, { kind: 'revoke_token', id: stored.hash.slice(0, 16) });
  await cluster.until(() => watches.every(({ ended }) => ended), 'the watches to end', 2_000);
  for (const { text } of watches) expect(text).toMatch(/event: error\ndata: .*"unauthenticated".*\n\n$/);
  for (const { auth, watches } of cluster.nodes) expect([auth.rechecks.size, watches.watcherCount]).toEqual([0, 0]);
});

it('ends only the watches that a smaller grant no longer covers, and the rest on expiry', {
  tags: 'slow',
}, async () => {
  const { cluster, asRoot, issue, watch, statusAt } = await secureCluster();
  const { token } = await issue('app', APP_GRANTS, '5s');
  const [wide, narrow] = [await watch(token, 'prefix=app/', 'n2'), await watch(token, 'prefix=app/a', 'n2')];
  await asRoot('PUT /v1/admin/roles/app', { grants: [{ prefix: 'app/a', access: 'read' }] });
  await cluster.put('n1', 'app/a1', 'v');
  await cluster.until(() => narrow.text.includes('app/a1'), 'the event');
  expect(wide).toEqual({ ended: true, text: expect.stringContaining('permission_denied') });
  expect(wide.text).not.toContain('app/a1');
  await cluster.until(() => narrow.ended, 'the expiry', 5_500);
  expect(narrow.text).toContain('the token has expired');
  expect(await statusAt('n3', token)).toBe(401);
  expect((await asRoot('GET /v1/admin/tokens')).json()).toEqual({ tokens: [] });
});

it('trusts its cache for a bounded time when cut off, although it has a controller replica', {
  tags: 'slow',
}, async () => {
  const { cluster, issue, statusAt } = await secureCluster();
  const { token } = await issue();
  const node = cluster.leaderOf(0)!;
  cluster.isolate(node);
  await cluster.scheduler.runFor(CACHE_MS - 1_000);
  expect(await statusAt(node, token)).toBe(200);
  await cluster.scheduler.runFor(1_000);
  expect([await statusAt(node, token), await statusAt(node, UNKNOWN)]).toEqual([503, 503]);
  cluster.heal();
  await cluster.until(() => cluster.node(node).auth.cacheAgeMs! < 1_000, 'a refresh');
  expect([await statusAt(node, token), await statusAt(node, UNKNOWN)]).toEqual([200, 401]);
});

it('fails the check of a load balancer while it rejects all stored tokens', { tags: 'slow' }, async () => {
  const { cluster, call, issue, statusAt } = await secureCluster({ nodes: 4 });
  const { token } = await issue();
  const probe = async () => (await call('', 'GET /readyz?serving', { node: 'n4' })).status;
  // n4 keeps a majority of its shard, and so is not isolated.
  const kept = cluster
    .node('n4')
    .maps.membersOf(2)
    .find((id) => id !== 'n4');
  const lost = ['n1', 'n2', 'n3'].filter((id) => id !== kept);
  for (const id of lost) cluster.kill(id);
  await cluster.scheduler.runFor(CACHE_MS / 2);
  expect([await statusAt('n4', token), await probe()]).toEqual([200, 200]);
  await cluster.scheduler.runFor(CACHE_MS / 2);
  expect([await statusAt('n4', token), await probe()]).toEqual([503, 503]);
  for (const id of lost) await cluster.start(id);
  await cluster.untilHealthy();
  expect([await statusAt('n4', token), await probe()]).toEqual([200, 200]);
});

it('counts a host suspend toward the age of the cache', { tags: 'slow' }, async () => {
  const { cluster, issue, statusAt } = await secureCluster();
  const { token } = await issue();
  cluster.isolate('n3');
  cluster.machine('n3').clock!.suspend();
  await cluster.scheduler.runFor(CACHE_MS);
  cluster.machine('n3').clock!.resume();
  expect(await statusAt('n3', token)).toBe(503);
});

it('serves the root token after a restart without a quorum', { tags: 'slow' }, async () => {
  const { cluster, asRoot, issue, statusAt } = await secureCluster();
  const { token } = await issue();
  for (const id of cluster.machines.keys()) cluster.kill(id);
  await cluster.start('n1');
  await cluster.until(() => cluster.node('n1').maps.map !== null, 'the stored map');
  expect((await asRoot('GET /v1/cluster')).status).toBe(200);
  expect(await statusAt('n1', token)).toBe(503);
});

it('bounds the controller reads that unknown tokens cause', { tags: 'slow' }, async () => {
  const { cluster } = await secureCluster();
  const reads = vi.spyOn(ControllerClient.prototype, 'access');
  const origin = { address: 'attacker', method: 'GET', target: '/' };
  for (let ms = 0; ms < 1_000; ms++) {
    void cluster.node('n2').auth.authenticate(`Bearer ${formatToken(cluster.random.bytes(32))}`, origin);
    await cluster.scheduler.runFor(1);
  }
  expect(reads.mock.calls.length).toBeGreaterThan(10);
  expect(reads.mock.calls.length).toBeLessThan(50);
  reads.mockRestore();
});

it('calls no token invalid on a node that was removed', { tags: 'slow' }, async () => {
  const { cluster, asRoot, statusAt } = await secureCluster({ nodes: 4 });
  await asRoot('DELETE /v1/admin/nodes/n4');
  await untilDecommissioned(cluster, 'n4');
  expect(await statusAt('n4', UNKNOWN)).toBe(503);
});

it("imports another cluster's tokens and keeps its own", { tags: 'slow' }, async () => {
  const source = await secureCluster();
  const imported = await source.issue();
  const snapshot = (await source.asRoot('GET /v1/admin/access')).json();
  const { asRoot, call, issue } = await secureCluster({ seed: 2 });
  const own = await issue('own');
  expect((await asRoot('PUT /v1/admin/access', snapshot)).json()).toMatchObject({ roles: 1, tokens: 1 });
  for (const { id, token } of [imported, own]) {
    expect((await call(token, 'GET /v1/whoami')).json()).toMatchObject({ id, grants: APP_GRANTS, admin: false });
  }
  expect((await call(snapshot.tokens[0].hash, 'GET /v1/whoami')).status).toBe(401);
});

it('rejects invalid roles and tokens', { tags: 'slow' }, async () => {
  const { asRoot } = await secureCluster();
  const grants = (prefix: string, encoding = 'utf8') => ({
    grants: [{ prefix, prefix_encoding: encoding, access: 'read' }],
  });
  for (const [line, body, status, detail] of [
    ['PUT /v1/admin/roles/r', grants('!', 'base64'), 400, 'grants[0].prefix'],
    ['PUT /v1/admin/roles/r', grants('\ud800'), 400, 'grants[0].prefix'],
    ['PUT /v1/admin/roles/r', { grants: [{ access: 'read' }] }, 400, 'grants[0].prefix'],
    ['PUT /v1/admin/roles/monitor', grants(''), 409, 'built in'],
    ['DELETE /v1/admin/roles/admin', undefined, 409, 'built in'],
    ['DELETE /v1/admin/roles/r', undefined, 404, 'no role r'],
    ['POST /v1/admin/tokens', { name: 't', roles: ['r'] }, 400, 'roles: there is no role r'],
    ['POST /v1/admin/tokens', { name: 't', roles: ['admin'], ttl: '0s' }, 400, 'ttl'],
    ['DELETE /v1/admin/tokens/0123456789abcdef', undefined, 404, 'no token'],
  ] as const) {
    expect((await asRoot(line, body)).json()).toMatchObject({ status, detail: expect.stringContaining(detail) });
  }
});
