/** A new cluster with the environment that the Helm chart sets splits without an operator. */
import { expect, it } from 'vitest';
import { until } from '../../src/kv/chaos/support/until.ts';
import { clusterForTest } from './support/test-cluster.ts';

it('splits at the default size, until an operator turns that off', async () => {
  const launch = () => ({ environment: { QUORATE_DEFAULTS_AUTO_SPLIT: '32KiB' } });
  const cluster = await clusterForTest({ shards: 1, launch });
  const client = cluster.connect({ timeoutMs: 30_000 });
  expect(await client.admin.settings()).toMatchObject({ auto_split_bytes: 32_768 });
  await client.admin.request('PUT /v1/admin/balance', { hold_s: 1 });
  await Promise.all(Array.from({ length: 40 }, (_, i) => client.put(`key${i}`, 'v'.repeat(1_000))));
  await until(
    'the split',
    120_000,
    async () => (await client.admin.cluster()).shards.filter(({ keys }) => keys).length === 2,
    500,
  );

  await client.admin.changeSettings({ autoSplitBytes: null });
  await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
  await Promise.all(cluster.nodes.map((node) => cluster.whenReady(node)));
  expect(await client.admin.settings()).toMatchObject({ auto_split_bytes: null });
});
