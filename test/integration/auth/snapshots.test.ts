/** A snapshot's id gives no access, and a token can open a snapshot only of what it may read. */
import { expect, it } from 'vitest';
import { ROOT_TOKEN } from '../../support/sim-auth.ts';
import { secureCluster } from './secure-cluster.ts';

it('checks each read, and leaves the keys of other applications out of a snapshot', async () => {
  const { call, asRoot } = await secureCluster({});
  const grants = ['index/', 'users/'].map((prefix) => ({ prefix, access: 'read' }));
  await asRoot('PUT /v1/admin/roles/auditor', { grants });
  const { token } = (await asRoot('POST /v1/admin/tokens', { name: 'test', roles: ['auditor'] })).json();
  const open = async (bearer: string): Promise<string> => (await call(bearer, 'POST /v1/snapshots')).json().snapshot;
  const statusesIn = async (snapshot: string, bearer: string) => {
    const statuses = [];
    for (const path of ['?prefix=index/&', '/users/1?', '?prefix=other/&', '/other/1?'])
      statuses.push((await call(bearer, `GET /v1/kv${path}snapshot=${snapshot}`)).status);
    return statuses;
  };
  expect(await statusesIn(await open(ROOT_TOKEN), token)).toEqual([200, 404, 403, 403]);
  expect(await statusesIn(await open(token), ROOT_TOKEN)).toEqual([200, 404, 400, 400]);
  for (const line of ['GET /v1/kv?snapshot=true', 'POST /v1/snapshots?prefix=other/'])
    expect((await call(token, line)).status).toBe(403);
  const foreign = await open(ROOT_TOKEN);
  await call(token, `DELETE /v1/snapshots/${foreign}`);
  expect((await statusesIn(foreign, ROOT_TOKEN))[0]).toBe(200);
});
