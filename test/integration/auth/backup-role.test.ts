/** The built-in role `backup`, and user-defined roles of that name from release 0.3.0. */
import { expect, it } from 'vitest';
import { formatToken } from '../../../src/kv/api/auth/token.ts';
import { hashToken } from '../../../src/kv/auth/authenticator.ts';
import { createPrincipal } from '../../../src/kv/auth/principal.ts';
import { Clients } from '../../../src/kv/server/admission/clients.ts';
import { NEWEST_LEVEL } from '../../../src/shardctrl/index.ts';
import { APP_GRANTS, secureCluster } from './secure-cluster.ts';

const ROLE = '/v1/admin/roles/backup';
const IMPORT = 'PUT /v1/admin/access';
const IMPORTED = formatToken(Buffer.alloc(32));
const tokens = [{ hash: hashToken(IMPORTED), name: 'imported', roles: ['backup'], created_ms: 0, expires_ms: null }];
const BUILT_IN = { roles: [], tokens };
const USER_DEFINED = { roles: [{ name: 'backup', grants: APP_GRANTS }], tokens };

async function start(level = NEWEST_LEVEL) {
  const secure = await secureCluster({ level });
  const { cluster, call, asRoot } = secure;
  const createToken = async () => (await asRoot('POST /v1/admin/tokens', { name: 'job', roles: ['backup'] })).json();
  const rightsOf = async (token: string) => [
    ...((await call(token, 'GET /v1/admin/access')).status < 300 ? ['backup'] : []),
    ...((await call(token, 'PUT /v1/kv/app/k')).status < 300 ? ['write'] : []),
  ];
  async function upgrade(): Promise<void> {
    for (const id of cluster.machines.keys()) cluster.kill(id, 'power-cut');
    for (const [id, machine] of cluster.machines) {
      machine.supportedLevel = NEWEST_LEVEL;
      await cluster.start(id);
    }
    await cluster.untilHealthy();
  }
  return { ...secure, createToken, rightsOf, upgrade };
}

it('takes a backup, which is audited except for its settings, pages and renewals', async () => {
  const { cluster, call, createToken } = await start();
  const { token } = await createToken();
  await call(token, 'GET /v1/admin/access');
  expect(await call(token, 'GET /v1/admin/backup-settings')).toMatchObject({ status: 200 });
  const { id, shards } = (await call(token, 'POST /v1/admin/backups', { body: {} })).json();
  await call(token, `GET /v1/admin/backups/${id}/pages?shard=${shards[0].shard}&node=${shards[0].node}`);
  for (const method of ['PUT', 'DELETE']) await call(token, `${method} /v1/admin/backups/${id}/lease`);
  expect(cluster.audited.slice(1)).toMatchObject(
    ['GET', 'POST', 'DELETE'].map((method) => ({ method, token_name: 'job', status: 200 })),
  );
});

it('uses the admin memory pool on admin routes only', () => {
  const clients = new Clients(1024 * 1024);
  const principal = createPrincipal({ id: null, name: 'job', roles: ['backup'], expiresMs: null });
  expect(clients.of(principal, undefined, true).pool).toBe(clients.pools.admin);
  expect(clients.of(principal, undefined, false).pool).toBe(clients.pools.data);
});

it('cannot be redefined or deleted after an upgrade from the first feature level', { tags: 'slow' }, async () => {
  const { asRoot, createToken, rightsOf, upgrade } = await start(1);
  await upgrade();
  expect((await asRoot(`PUT ${ROLE}`, { grants: APP_GRANTS })).status).toBe(409);
  expect((await asRoot(`DELETE ${ROLE}`)).status).toBe(409);
  expect(await rightsOf((await createToken()).token)).toEqual(['backup']);
});

it('is shadowed by a role from before the upgrade, whose tokens never get to take backups', {
  tags: 'slow',
}, async () => {
  const { asRoot, issue, createToken, rightsOf, upgrade } = await start(1);
  const { token } = await issue('backup');
  await upgrade();
  expect(await rightsOf(token)).toEqual(['write']);
  expect((await asRoot(`PUT ${ROLE}`, { grants: [] })).status).toBe(200);
  expect((await asRoot(`GET ${ROLE}`)).json().built_in).toBe(false);
  await asRoot(`DELETE ${ROLE}`);
  expect((await asRoot(`GET ${ROLE}`)).json().built_in).toBe(true);
  expect(await rightsOf(token)).toEqual([]);
  expect(await rightsOf((await createToken()).token)).toEqual(['backup']);
});

it('imports a user-defined role only while no token has the built-in role', async () => {
  const { asRoot, createToken, rightsOf } = await start();
  const { id, token } = await createToken();
  for (const options of [{}, { keep_used_roles: true, dry_run: true }]) {
    expect((await asRoot(IMPORT, { ...USER_DEFINED, ...options })).text).toContain('revoke those tokens');
  }
  expect([await rightsOf(token), await rightsOf(IMPORTED)]).toEqual([['backup'], []]);
  await asRoot(`DELETE /v1/admin/tokens/${id}`);
  for (let i = 0; i < 2; i++) expect((await asRoot(IMPORT, USER_DEFINED)).status).toBe(200);
  expect(await rightsOf(IMPORTED)).toEqual(['write']);
});

it('imports tokens of the built-in role only while it is not shadowed', { tags: 'slow' }, async () => {
  const { asRoot, issue, rightsOf, upgrade } = await start(1);
  await issue('backup');
  await upgrade();
  expect((await asRoot(IMPORT, BUILT_IN)).text).toContain("delete the cluster's own role");
  await asRoot(`DELETE ${ROLE}`);
  await asRoot(IMPORT, BUILT_IN);
  expect(await rightsOf(IMPORTED)).toEqual(['backup']);
});
