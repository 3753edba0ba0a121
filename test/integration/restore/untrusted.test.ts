/** What a restore does with roles and tokens, and with records that bypass the command's checks. */
import { beforeAll, describe, expect, it } from 'vitest';
import { joinRecords } from '../../../src/kv/api/format/backup-page.ts';
import type { AccessSnapshot } from '../../../src/kv/api/index.ts';
import { MAX_DURATION_MS } from '../../../src/kv/api/limits/cluster-limits.ts';
import { IDEMPOTENCY_TTL_MS } from '../../../src/kv/storage/store/index.ts';
import { restoreCluster } from '../../../src/kv/tools/backup/restore-cluster.ts';
import { FORGED_RECORDS } from '../../kv/tools/backup/forged-records.ts';
import { idempotencyRecord, keyRecord, keyRecords } from '../../kv/tools/backup/sample-backup.ts';
import { backupOf, Destination, INTERRUPTED } from '../../sim/restore/destination.ts';
import { get } from '../../support/sim-cluster.ts';

const role = (name: string, prefix: string) => ({ name, grants: [{ prefix, access: 'read' as const }] });
const token = (digit: string, roles: string[], expiresMs: number | null = null) => ({
  hash: digit.repeat(64),
  name: 'web',
  roles,
  created_ms: 1,
  expires_ms: expiresMs,
});
const outcomes = (list: readonly { outcome: string }[] = []) => list.map(({ outcome }) => outcome);

describe('roles and tokens', () => {
  let destination: Destination;
  const stored = () => destination.cluster.settle(destination.client.admin.exportAccess());
  const restore = async (access: AccessSnapshot) => (await destination.restore(await backupOf([], {}, access))).access;

  beforeAll(async () => {
    destination = await Destination.start();
    const { cluster, client } = destination;
    const roles = [role('used', 'a/'), role('unused', 'a/')];
    await cluster.settle(client.admin.importAccess({ roles, tokens: [token('1', ['used']), token('2', ['used'])] }));
    await cluster.settle(client.admin.revokeToken('2'.repeat(16)));
  });

  it('are left out on request', { tags: 'slow' }, async () => {
    const before = await stored();
    const backup = await backupOf([], {}, { roles: [role('new', '')], tokens: [token('3', ['admin'])] });
    const restoring = restoreCluster(backup, { ...destination.options(), access: null });
    expect(await destination.cluster.settle(restoring)).toMatchObject({ phase: 'done', access: null });
    expect(await stored()).toEqual(before);
  });

  it("are listed, and give the cluster's tokens no further rights", async () => {
    const changes = await restore({
      roles: [role('used', ''), role('unused', ''), role('new', '')],
      tokens: [token('1', ['admin']), token('2', ['used']), token('3', ['new']), token('4', ['new'], 2)],
    });
    expect(outcomes(changes?.roles)).toEqual(['kept', 'replaced', 'added']);
    expect(outcomes(changes?.tokens)).toEqual(['kept', 'revoked', 'added', 'expired']);
    expect(await stored()).toEqual({
      roles: [role('new', ''), role('unused', ''), role('used', 'a/')],
      tokens: [token('1', ['used']), token('3', ['new'])],
    });
  });

  it('stay revoked under another name and date, and through the route for imports', async () => {
    const disguised = { roles: [], tokens: [{ ...token('2', ['admin']), name: 'other', created_ms: 2e14 }] };
    expect(outcomes((await restore(disguised))?.tokens)).toEqual(['revoked']);
    const { tokens } = await destination.cluster.settle(destination.client.admin.importAccess(disguised));
    expect(outcomes(tokens)).toEqual(['revoked']);
    expect((await stored()).tokens.map(({ hash }) => hash)).not.toContain('2'.repeat(64));
  });

  it('are not added by a restore that is interrupted while it loads, or rejected', { tags: 'slow' }, async () => {
    const before = await stored();
    const backup = await backupOf(keyRecords(100), {}, { roles: [], tokens: [token('5', ['admin'])] });
    await expect(destination.restore(backup, 0.5)).rejects.toBe(INTERRUPTED);
    await expect(restore({ roles: [], tokens: [token('6', ['admin'])] })).rejects.toThrow('another backup');
    await destination.abort();
    expect(await stored()).toEqual(before);
  });

  it('fail the restore before it closes the cluster if they do not fit', { tags: 'slow' }, async () => {
    const grants = Array.from({ length: 256 }, () => ({ prefix: 'p'.repeat(1_024), access: 'read' as const }));
    const roles = Array.from({ length: 9 }, (_, i) => ({ name: `large${i}`, grants }));
    await expect(restore({ roles, tokens: [] })).rejects.toThrow('would exceed');
    expect(await destination.cluster.put('n1', 'k', 'v')).toMatchObject({ kind: 'stored' });
  });
});

it('rejects forged records on the node, and then completes the restore', { tags: 'slow' }, async () => {
  const destination = await Destination.start();
  const { cluster, client } = destination;
  const backup = await backupOf(keyRecords(100));
  await expect(destination.restore(backup, 0.5)).rejects.toBe(INTERRUPTED);
  const id = `r${cluster.controller().map()!.restore!.id}`;
  for (const [name, record] of Object.entries(FORGED_RECORDS)) {
    const upload = joinRecords([keyRecord('extra'), record()]);
    const load = client.admin.request('PUT /v1/admin/restore/{id}/records', { id, upload });
    await expect(cluster.settle(load), name).rejects.toMatchObject({ code: 'invalid_body' });
  }
  await destination.restore(backup);
  expect([destination.storedKeys(), cluster.errors]).toEqual([100, []]);
});

it('shortens endless lifetimes, and does not replay the result of a transaction for a write', {
  tags: 'slow',
}, async () => {
  const destination = await Destination.start({ shards: 1 });
  const { cluster } = destination;
  const committed = { kind: 'committed', succeeded: true, results: [], positions: [] };
  await destination.restore(await backupOf([keyRecord('k', 9e15), idempotencyRecord('k', 'once', 9e15, committed)]));
  expect(await cluster.execute('n1', get('k'))).toMatchObject({ expiresInMs: expect.closeTo(MAX_DURATION_MS, -5) });
  expect(await cluster.put('n1', 'k', 'v', { idempotencyKey: 'once' })).toMatchObject({ error: { code: 'conflict' } });
  await cluster.scheduler.runFor(IDEMPOTENCY_TTL_MS);
  expect(await cluster.put('n1', 'k', 'v', { idempotencyKey: 'once' })).toMatchObject({ kind: 'stored' });
});
