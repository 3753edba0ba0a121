/** The cluster's settings on their way through a backup into another cluster. */
import { expect, it, vi } from 'vitest';
import { QuorateError } from '../../../src/kv/client/errors.ts';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import { applySettings, planSettings, readSettings } from '../../../src/kv/tools/backup/cluster-settings.ts';
import { restoreCluster } from '../../../src/kv/tools/backup/restore-cluster.ts';
import type { ClusterSettings } from '../../../src/shardctrl/index.ts';
import { Destination } from '../../sim/restore/destination.ts';
import { setUp } from '../backup/follow-helpers.ts';

/** A new setting does not compile until it has a value here, and then fails the first test unless backups carry it. */
const CHOSEN: Required<ClusterSettings> = {
  rebuildAfterMs: 600_000,
  rebuildAfterSource: 'operator',
  autoReplace: true,
  autoSplitBytes: 2 ** 33,
  verifyEveryMs: null,
  balance: { auto: true, limit_percent: 50, hold_s: 300 },
};

async function choose({ admin }: QuorateClient): Promise<void> {
  await admin.changeSettings({ rebuildAfter: '10m', autoReplace: true, autoSplitBytes: 2 ** 33, verifyEvery: null });
  await admin.changeSettings({ auditWrites: ['billing/'] });
  await admin.request('PUT /v1/admin/balance', CHOSEN.balance);
}

/** Makes the client's requests for some operations fail. */
function reject({ admin }: QuorateClient, codes: Record<string, QuorateError['code']>) {
  const request = admin.request.bind(admin);
  return vi.spyOn(admin, 'request').mockImplementation(async (operation, ...rest) => {
    const code = codes[operation];
    if (code !== undefined) throw new QuorateError({ code, status: 400, detail: 'rejected by the test' });
    return request(operation, ...rest);
  });
}

it('restores every setting as of the point, also if it changed after the base', async () => {
  const { cluster, client, follow, next, open } = await setUp();
  follow({ access: false });
  const before = await next();
  await cluster.settle(choose(client));
  await cluster.settle(client.admin.setQuota('tenant/', 5_000));
  await next();
  const backup = await open(await next());
  expect((await open(before)).manifest.settings?.values).toMatchObject({ rebuild_after: null });

  const destination = await Destination.start();
  await destination.cluster.settle(destination.client.admin.changeSettings({ autoSplitBytes: 2 ** 32 }));
  const settings = await destination.cluster.settle(planSettings(destination.client, backup.manifest.settings!));
  await destination.cluster.settle(restoreCluster(backup, { ...destination.options(), settings }));
  expect(destination.cluster.controller().settings()).toEqual(CHOSEN);
  expect(destination.cluster.controller().map()!.auditedPrefixes).toEqual(['billing/']);
  expect(await destination.cluster.settle(destination.client.admin.quotas())).toMatchObject([
    { prefix: 'tenant/', limit_bytes: 5_000 },
  ]);
});

it("does not turn the new cluster's repair off, unless an operator had turned it off", async () => {
  const [source, { cluster, client }] = [await Destination.start(), await Destination.start()];
  await cluster.settle(choose(client));
  const carry = async (): Promise<void> => {
    const saved = await source.cluster.settle(readSettings(source.client));
    await cluster.settle(planSettings(client, saved).then((changes) => applySettings(client, changes)));
  };
  await carry();
  expect(cluster.controller().settings()).toEqual(CHOSEN);
  await source.cluster.settle(source.client.admin.changeSettings({ rebuildAfter: null }));
  await carry();
  expect(cluster.controller().settings()).toEqual({ ...CHOSEN, rebuildAfterMs: null });
});

it('leaves out what the cluster would reject, and what it already has', async () => {
  const { cluster, client } = await Destination.start();
  const values = { later: ['a/'], 'balance.hold_s': 0, rebuild_after: null, auto_replace: true };
  const changes = await cluster.settle(planSettings(client, { values, unset: [] }));
  expect(changes.map(({ outcome }) => outcome)).toEqual(['unsupported', 'unsupported', 'unchanged', 'changed']);
  await cluster.settle(applySettings(client, changes));
  expect(cluster.controller().settings()).not.toHaveProperty('rebuildAfterSource');
});

it('continues with the last known settings while they cannot be read', async () => {
  const { cluster, client, logs, follow, next } = await setUp();
  await cluster.settle(choose(client));
  const { values } = await cluster.settle(readSettings(client));
  const codes: Record<string, QuorateError['code']> = {};
  reject(client, codes);
  follow();
  expect((await next()).settings?.values).toEqual(values);
  codes['GET /v1/admin/backup-settings'] = 'unavailable';
  await next();
  await next();
  expect((await next()).settings?.values).toEqual(values);
  expect(logs.filter((line) => line.includes('settings'))).toHaveLength(1);
});
