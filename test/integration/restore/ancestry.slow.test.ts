/** Which clusters a restored cluster counts as its ancestors. */
import { expect, it, vi } from 'vitest';
import { isOfAncestor } from '../../../src/kv/tools/backup/ancestry.ts';
import type { Restorable } from '../../../src/kv/tools/backup/archive/backup-reader.ts';
import { keyRecords } from '../../kv/tools/backup/sample-backup.ts';
import { backupOf, Destination, INTERRUPTED } from '../../sim/restore/destination.ts';
import { collectBackup } from '../../support/collect-backup.ts';

const [restored, sibling] = [await backupOf(keyRecords(100)), await backupOf([])];

async function backupWith(fields: Partial<Restorable['manifest']>): Promise<Restorable> {
  const backup = await backupOf([]);
  Object.assign(backup.manifest, fields);
  return backup;
}

const descends = ({ cluster, client }: Destination, backup: Restorable) =>
  cluster.settle(isOfAncestor(client, backup, null));

it('passes the ancestors on through backups and restores', async () => {
  const parent = await Destination.start();
  await parent.restore(restored);
  const { cluster, client } = parent;
  const { cluster_id, ancestors = [] } = (await cluster.settle(collectBackup(cluster.scheduler, { client }))).manifest;
  const child = await Destination.start({ seed: 2 });
  await child.restore(await backupWith({ cluster_id, ancestors }));
  expect(await descends(child, sibling)).toBe(true);
  expect(await descends(child, await backupWith({ cluster_id }))).toBe(true);
  expect(await descends(child, await backupWith({ cluster_id: 'unrelated' }))).toBe(false);
});

it('does not count an aborted restore', async () => {
  const destination = await Destination.start();
  await expect(destination.restore(restored, 0.5)).rejects.toBe(INTERRUPTED);
  await destination.abort();
  expect(await descends(destination, restored)).toBe(false);
});

it('recognizes the backup of a restore that has recorded no ancestors, as below feature level 4', async () => {
  const destination = await Destination.start();
  const { admin } = destination.client;
  const request = admin.request.bind(admin);
  vi.spyOn(admin, 'request').mockImplementation((route, input, options) =>
    request(route, route === 'PUT /v1/admin/restore' ? { ...input, ancestors: undefined } : input, options),
  );
  await destination.restore(restored);
  expect(destination.cluster.controller().map()!.restore).not.toHaveProperty('ancestors');
  expect([await descends(destination, restored), await descends(destination, sibling)]).toEqual([true, false]);
});
