/** The features of level 6, which must be off beside nodes of the previous release, and work after finalizing. */
import { expect } from 'vitest';
import { jsonOf, rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import type { LocalCluster } from '../support/local-cluster.ts';
import { connectTo, type Mixed } from './plans.ts';

async function setReadOnly({ admin }: QuorateClient, isReadOnly: boolean): Promise<void> {
  const { epoch } = await admin.request('GET /v1/read-only-prefixes', {});
  const change = { prefix: btoa('mirrored/'), read_only: isReadOnly, if_epoch: epoch };
  await admin.request('PUT /v1/read-only-prefixes', change);
}

/** Below level 6, the value's content type counts too, so this exceeds the limit of 64 KiB with an idempotency key. */
async function readUpToLimit(client: QuorateClient): Promise<void> {
  await client.put('{limit}value', Buffer.alloc(64 * 1024));
  await client
    .txn()
    .get('{limit}value')
    .delete('{limit}other')
    .commit()
    .finally(() => client.delete('{limit}value'));
}

/** Sends a range deletion twice with one idempotency key. Resolves to true if a key written in between is kept. */
async function ignoresDuplicate(client: QuorateClient, url: string): Promise<boolean> {
  for (const value of ['old', 'new']) {
    await client.put('duplicate/k', value);
    const headers = { 'Idempotency-Key': 'twice' };
    const response = await rawRequest(url, '/v1/kv?prefix=duplicate/', { method: 'DELETE', headers });
    expect(jsonOf(response)).toEqual({ deleted: 1, more: false });
  }
  return (await client.delete('duplicate/k')) !== null;
}

const grantAppend = ({ admin }: QuorateClient) => admin.putRole('auditor', [{ prefix: '{audit}', access: 'append' }]);

const countInSnapshot = (client: QuorateClient) => client.count({ prefix: '{level 6}/', snapshot: true });

/** The replicas of `old` would stop at a log entry of level 6. */
export async function expectLevel6Off(cluster: LocalCluster, { upgraded }: Mixed): Promise<void> {
  expect(await connectTo(cluster, upgraded).admin.upgradeStatus()).toMatchObject({ level: 5 });
  await expect(readUpToLimit(connectTo(cluster, upgraded))).rejects.toMatchObject({ code: 'value_too_large' });
  await expect(setReadOnly(connectTo(cluster, upgraded), true)).rejects.toMatchObject({ code: 'upgrade_required' });
  expect(await ignoresDuplicate(connectTo(cluster, upgraded), upgraded.http)).toBe(false);
  const log = connectTo(cluster, upgraded).log('{level 6}');
  await log.append('untimed');
  expect((await log.read().next()).value).toMatchObject({ cursor: '1-0', appendedAt: null });
  await expect(countInSnapshot(connectTo(cluster, upgraded))).rejects.toMatchObject({ code: 'upgrade_required' });
  await expect(grantAppend(connectTo(cluster, upgraded))).rejects.toMatchObject({ code: 'upgrade_required' });
  const { admin } = connectTo(cluster, upgraded);
  await expect(admin.setQuota('limited/', 100)).rejects.toMatchObject({ code: 'upgrade_required' });
  await expect(admin.usage()).rejects.toMatchObject({ code: 'upgrade_required' });
}

/** Call this after finalizing. */
export async function useLevel6Features(cluster: LocalCluster): Promise<void> {
  expect(await connectTo(cluster, cluster.nodes[0]!).admin.upgradeStatus()).toMatchObject({ level: 6 });
  const client = connectTo(cluster, cluster.nodes[0]!);
  await readUpToLimit(client);
  const log = client.log('{level 6}');
  const { position, key } = await log.append('timed');
  expect((await log.read({ after: `${Number(position) - 1}-0` }).next()).value).toMatchObject({
    appendedAt: expect.any(Date),
  });
  await expect(client.put(key, 'changed')).rejects.toMatchObject({ code: 'log_protected' });
  expect(await ignoresDuplicate(client, cluster.nodes[0]!.http)).toBe(true);
  expect(await countInSnapshot(client)).toBeGreaterThan(0);
  await grantAppend(client);
  await client.admin.deleteRole('auditor');
  await setReadOnly(client, true);
  await expect(client.put('mirrored/k', 'v')).rejects.toMatchObject({ code: 'read_only' });
  await setReadOnly(client, false);
  await client.delete('mirrored/k');
  await client.admin.setQuota('limited/', 100);
  await expect(client.put('limited/k', Buffer.alloc(200))).rejects.toMatchObject({ code: 'quota_exceeded' });
  await client.admin.removeQuota('limited/');
  expect((await client.admin.usage({ prefix: '{level 6}/' })).keys).toBeGreaterThan(0);
}
