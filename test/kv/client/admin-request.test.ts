/** Tests `client.admin.request` against the real HTTP server. */
import { expect, it, onTestFinished } from 'vitest';
import { QuorateClient } from '../../../src/kv/client/index.ts';
import { ApiFixture } from '../server/http/api-fixture.ts';
import { RESPONSE } from '../server/http/fake-services.ts';

it("delivers path, query and body fields to the route's handler", async () => {
  const api = await new ApiFixture().start();
  const client = new QuorateClient({ endpoints: [`http://127.0.0.1:${api.port}`], direct: false });
  onTestFinished(() => {
    client.close();
    return api.stop();
  });
  const key = Buffer.from([0xff, 0x2b, 0x26]);

  expect(await client.admin.request('GET /v1/admin/reshard/{id}/receipts', { id: 'p/1', limit: 2 })).toEqual(RESPONSE);
  await client.admin.request('GET /v1/cluster/locate', { key });
  await client.admin.request('POST /v1/admin/shards/{id}/members', { id: 's1', add: ['n4'] });
  // @ts-expect-error `to` is required
  await expect(client.admin.request('POST /v1/admin/move', { slots: '1' })).rejects.toMatchObject({
    code: 'invalid_body',
  });
  expect(api.admin.calls.map(([name, input]) => [name, input])).toEqual([
    ['receipts', { id: 'p/1', after: 0, limit: 2 }],
    ['locate', { key }],
    ['changeMembers', { id: 's1', add: ['n4'], remove: [] }],
  ]);
});
