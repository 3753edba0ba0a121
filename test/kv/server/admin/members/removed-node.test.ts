/** Tests the middleware that rejects admin calls on a removed node. */
import { expect, it } from 'vitest';
import { ADMIN_ROUTE_NAMES } from '../../../../../src/kv/api/admin/routes.ts';
import { fail } from '../../../../../src/kv/api/result.ts';
import { rejectWhenRemoved } from '../../../../../src/kv/server/admin/members/removed-node.ts';
import { FakeAdmin, FakeKv } from '../../http/fake-services.ts';

it('passes every route through until the node is removed, then rejects it', async () => {
  const fake = new FakeAdmin();
  const removal = { reason: null as string | null };
  const { admin } = rejectWhenRemoved({ kv: new FakeKv(), admin: fake.service }, 'n1', removal);
  const callAll = () => Promise.all(ADMIN_ROUTE_NAMES.map((name) => admin[name]({ id: 'n2' } as never, 5)));

  for (const result of await callAll()) expect(result).toBe(fake.result);
  removal.reason = 'removed';
  for (const result of await callAll()) expect(result).toEqual(fail('unavailable', 'removed'));
  expect(await admin.removeNode({ id: 'n1' }, 5)).toEqual({
    ok: false,
    error: { code: 'not_found', detail: 'n1 has left the cluster', reason: 'node_left' },
  });
  expect(admin.readiness().ready).toBe(false);
  expect(fake.calls).toEqual(ADMIN_ROUTE_NAMES.map((name) => [name, { id: 'n2' }, 5]));
});
