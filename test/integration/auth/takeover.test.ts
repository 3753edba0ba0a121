/** Which tokens may name another token in `Authorization: Rotated`, to use its leases and idempotency keys. */
import { describe, expect, it } from 'vitest';
import { LEVEL_5, NEWEST_LEVEL } from '../../../src/shardctrl/index.ts';
import { serveRequest } from '../../support/sim-api.ts';
import { ROOT_TOKEN } from '../../support/sim-auth.ts';
import { sleep } from '../snapshot/helpers.ts';
import { APP_GRANTS, secureCluster } from './secure-cluster.ts';

async function scene(level = NEWEST_LEVEL) {
  const { cluster, call, asRoot } = await secureCluster({ level });
  for (const role of ['app', 'jobs', 'other']) await asRoot(`PUT /v1/admin/roles/${role}`, { grants: APP_GRANTS });
  const create = async (roles: string[], ttl?: string): Promise<{ id: string; token: string }> =>
    (await asRoot('POST /v1/admin/tokens', { name: 'test', roles, ttl })).json();
  const grant = async (token: string): Promise<string> =>
    (await call(token, 'POST /v1/leases', { body: { ttl: '1h' } })).json().id;
  async function statusOf(current: string, former: string, line: string, node = 'n2'): Promise<number> {
    const [method, url] = line.split(' ') as [string, string];
    const headers = { Authorization: `Rotated ${current} ${former}` };
    const request = { method, url, headers, body: Buffer.alloc(0) };
    return (await cluster.settle(serveRequest(cluster.node(node), request))).status;
  }
  /** Returns the lists of roles with which a new token can renew the lease. */
  async function heirsOf(former: string, lease: string, candidates = CANDIDATES): Promise<string[]> {
    const heirs = [];
    for (const roles of candidates) {
      const { token } = await create(roles.split('+'));
      if ((await statusOf(token, former, `POST /v1/leases/${lease}/renew`)) === 200) heirs.push(roles);
    }
    return heirs;
  }
  return { cluster, call, asRoot, create, grant, statusOf, heirsOf };
}

const CANDIDATES = ['other', 'app', 'jobs+app', 'app+jobs+other', 'admin'];
const HEIRS = ['jobs+app', 'app+jobs+other', 'admin'];

describe.each([LEVEL_5, NEWEST_LEVEL])('at level %d', (level) => {
  it.each(['valid', 'revoked', 'expired'])('needs all roles of a former token that is %s', async (state) => {
    const { cluster, asRoot, create, grant, heirsOf } = await scene(level);
    const former = await create(['app', 'jobs'], state === 'expired' ? '2s' : undefined);
    const lease = await grant(former.token);
    if (state === 'revoked') await asRoot(`DELETE /v1/admin/tokens/${former.id}`);
    await cluster.settle(sleep(cluster, 3_000));
    expect(await heirsOf(former.token, lease)).toEqual(HEIRS);
  });
});

it('remembers the roles of revoked and expired tokens on a node that restarts', async () => {
  const { cluster, asRoot, create, grant, heirsOf } = await scene();
  const formers = [await create(['app', 'jobs']), await create(['app', 'jobs'], '2s')];
  const leases = [await grant(formers[0]!.token), await grant(formers[1]!.token)];
  await asRoot(`DELETE /v1/admin/tokens/${formers[0]!.id}`);
  await cluster.settle(sleep(cluster, 3_000));
  // This removes the expired token.
  await create(['other']);
  cluster.kill('n2');
  await cluster.start('n2');
  await cluster.settle(sleep(cluster, 5_000));
  for (const [i, { token }] of formers.entries()) expect(await heirsOf(token, leases[i]!)).toEqual(HEIRS);
});

it('lets a refused token do nothing in the name of the former one', async () => {
  const { call, asRoot, create, grant, statusOf } = await scene();
  const [former, other] = [await create(['app']), await create(['other'])];
  const lease = await grant(former.token);
  await call(former.token, `POST /v1/locks/app/lock?lease=${lease}`);
  await asRoot(`DELETE /v1/admin/tokens/${former.id}`);
  for (const [line, status] of [
    [`GET /v1/leases/${lease}`, 404],
    [`DELETE /v1/leases/${lease}`, 404],
    [`DELETE /v1/locks/app/lock?lease=${lease}`, 403],
    [`PUT /v1/kv/app/k?lease=${lease}`, 403],
    ['POST /v1/leases', 403],
  ] as const)
    expect(await statusOf(other.token, former.token, line), line).toBe(status);
  expect((await asRoot('GET /v1/kv/app/lock')).status).toBe(200);
});

it('goes by the names of roles, and leaves the leases of deleted roles to administrators', async () => {
  const { asRoot, create, grant, heirsOf } = await scene();
  const formers = [await create(['app']), await create(['jobs']), await create(['jobs'])];
  const leases = [];
  for (const { token } of formers) leases.push(await grant(token));
  await asRoot(`DELETE /v1/admin/tokens/${formers[1]!.id}`);
  await asRoot('PUT /v1/admin/roles/app', { grants: [{ prefix: 'elsewhere/', access: 'read' }] });
  await asRoot('DELETE /v1/admin/roles/jobs');
  const heirs = [];
  for (const [i, { token }] of formers.entries())
    heirs.push(await heirsOf(token, leases[i]!, ['other', 'app', 'admin']));
  expect(heirs).toEqual([['app', 'admin'], ['admin'], ['admin']]);
});

it('leaves the root token, and a token that the cluster does not know, to administrators', async () => {
  const { create, grant, heirsOf, statusOf } = await scene();
  expect(await heirsOf(ROOT_TOKEN, await grant(ROOT_TOKEN))).toEqual(['admin']);
  const removed = 'a-root-token-that-was-removed';
  expect(await statusOf(ROOT_TOKEN, removed, 'PUT /v1/kv/app/k')).toBe(201);
  expect(await statusOf((await create(['app'])).token, removed, 'PUT /v1/kv/app/k')).toBe(403);
});
