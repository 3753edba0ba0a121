/** Checks the responses of a simulated cluster against the declared response schema of every admin route. */
import { expect, it } from 'vitest';
import { ADMIN_ROUTE_NAMES, ADMIN_ROUTES, type AdminRouteName } from '../../../src/kv/api/admin/routes.ts';
import type { Result } from '../../../src/kv/api/index.ts';
import { withMiddleware } from '../../../src/kv/server/admin/middleware.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

const TIMEOUT_MS = 8_000;

it('returns responses that match the schemas, without undeclared fields', async () => {
  const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
  const responses: [AdminRouteName, unknown][] = [];
  const admin = withMiddleware(cluster.node('n1').admin, async ({ name }, next) => {
    const result = await next();
    if (result.ok)
      responses.push([name, Buffer.isBuffer(result.value) ? result.value : JSON.parse(JSON.stringify(result.value))]);
    return result;
  });
  const call = async <Input, T>(
    handler: (input: Input, timeoutMs: number) => Promise<Result<T>>,
    input: NoInfer<Input>,
  ) => unwrap(await cluster.settle(handler(input, TIMEOUT_MS)));

  const emptyBackup = { backup: '0123456789abcdef', keys: 0, revision: 0, clock_ms: 0 };
  const untilRestore = (phase: string) =>
    cluster.until(() => cluster.node('n1').maps.map?.restore?.phase === phase, `the restore to be ${phase}`);
  const aborted = await call(admin.beginRestore, { ...emptyBackup, after: null });
  await call(admin.abortRestore, { id: aborted.id });
  await untilRestore('aborted');
  const restore = await call(admin.beginRestore, { ...emptyBackup, after: aborted.id });
  await untilRestore('loading');
  expect((await call(admin.cluster, {})).restore).toEqual((await call(admin.latestRestore, {})).restore);
  await call(admin.loadRestore, { id: restore.id, upload: Buffer.alloc(0) });
  await call(admin.commitRestore, { id: restore.id });
  await untilRestore('done');
  await call(admin.ancestry, {});

  for (let i = 0; i < 100; i++) await cluster.put('n1', i % 2 === 0 ? 'hot' : `key-${i}`, 'value');
  await cluster.scheduler.runFor(5_000);
  expect((await call(admin.hot, { limit: 10 })).keys[0]).toMatchObject({ key: 'hot', key_encoding: 'utf8' });
  expect(await call(admin.locate, { key: Buffer.from([0xff]) })).toMatchObject({ key: '/w==', key_encoding: 'base64' });
  await call(admin.balance, {});
  await call(admin.startBalance, { dry_run: true });
  await call(admin.setBalance, { hold_s: 60 });
  const context = { timeoutMs: 8_000, noForward: false, requestId: 'test' };
  await cluster.settle(cluster.node('n1').kv.leases.grant({ ttlMs: 60_000, scope: '' }, context));
  await call(admin.endLease, { id: (await call(admin.leases, {})).leases[0]!.id });
  await call(admin.compact, {});
  await call(admin.compaction, {});
  await call(admin.cancelCompaction, {});
  await call(admin.settings, {});
  await call(admin.setQuota, { prefix: 'key-', limit_bytes: 1_000 });
  await call(admin.quotas, {});
  await call(admin.exportSettings, {});
  await call(admin.removeQuota, { prefix: 'key-' });
  await call(admin.usage, { prefix: '', prefix_encoding: 'utf8', delimiter: '-', depth: 1, limit: 10, exact: false });
  await call(admin.setReadOnly, { prefix: btoa('mirrored/'), read_only: true, if_epoch: 0 });
  await call(admin.readOnlyPrefixes, {});
  await call(admin.stats, { window_s: 10 });
  await call(admin.events, { limit: 10, level: 'info' });
  await call(admin.upgrade, {});
  await call(admin.recover, { lost: [] });
  await call(admin.finalizeUpgrade, {});
  await call(admin.changeSettings, { rebuild_after: '1h' });

  await call(admin.routing, {});
  await call(admin.time, {});
  await call(admin.limits, {});
  await call(admin.whoami, {});
  await call(admin.putRole, { name: 'app', grants: [{ prefix: 'app/', access: 'read' }] });
  const token = await call(admin.createToken, { name: 'web', roles: ['app'], ttl: '1h' });
  await call(admin.roles, {});
  await call(admin.role, { name: 'app' });
  await call(admin.tokens, {});
  await call(admin.token, { id: token.id });
  await call(admin.importAccess, { ...(await call(admin.exportAccess, {})), keep_used_roles: true, dry_run: false });
  await call(admin.revokeToken, { id: token.id });
  await call(admin.deleteRole, { name: 'app' });

  const cut = await call(admin.startBackup, { max_pause_ms: 500 });
  await call(admin.backupPage, { ...cut.shards[0]!, id: cut.id, cursor: '' });
  await call(admin.backupLookup, { ...cut.shards[0]!, id: cut.id, upload: Buffer.alloc(0) });
  await call(admin.backupChanges, {
    shard: 's1',
    after: cut.positions['s1']! - 1,
    prefix: '',
    through: cut.positions['s1']!,
  });
  for (const change of [admin.renewBackup, admin.releaseBackup]) await call(change, { id: cut.id });
  await call(admin.recordBackup, { created: cut.created, keys: 1, bytes: 1, interval_ms: 1_000 });
  expect(await call(admin.cluster, {})).toHaveProperty('last_restore_point');
  await call(admin.recordBackupReceipt, { id: cut.id.slice(0, 16), order: 1, check: false });
  await call(admin.recordBackupCorruption, { restorable: cut.created });
  expect(await call(admin.cluster, {})).toHaveProperty('backup_corruption');

  const cancelled = await call(admin.move, { slots: '0-999', to: 's2', dry_run: false, max_rate_bytes: 1_024 });
  await call(admin.setPlanSpeed, { id: cancelled.id, fast: true });
  for (const control of [admin.pausePlan, admin.resumePlan, admin.cancelPlan])
    await call(control, { id: cancelled.id });
  await cluster.untilPlanEnds();
  await call(admin.undoPlan, { id: cancelled.id, dry_run: true });
  await call(admin.undoLatestPlan, { dry_run: true });
  await call(admin.reshard, { shards: 3, by: 'bytes', dry_run: true });
  const { id } = await call(admin.reshard, { shards: 3, by: 'keys', exclude_nodes: ['n4'], dry_run: false });
  while ((await call(admin.plan, { id })).state === 'running') await cluster.scheduler.runFor(20);
  expect((await call(admin.plans, {})).plans).toMatchObject([{ id, state: 'done' }, { state: 'cancelled' }]);
  await call(admin.latestPlan, {});
  expect((await call(admin.receipts, { id, after: 0, limit: 1 })).receipts).toHaveLength(1);

  const run = await call(admin.verify, { shards: ['s1'], plan: id, mib_per_s: 8, give_up_ms: 60_000 });
  while ((await call(admin.verification, { id: run.id })).state === 'running') await cluster.scheduler.runFor(50);
  await call(admin.cancelVerification, { id: run.id });
  await call(admin.verifications, {});

  const { members } = await call(admin.members, { id: 's3' });
  await call(admin.transferLeader, { id: 's3', to: members[1]! });
  await call(admin.changeMembers, { id: 's3', add: ['n4'], remove: [] });
  await call(admin.cancelMemberChange, { id: 's1' });
  await cluster.join('n5', ['nowhere']);
  await call(admin.addNode, { peer: 'n5:7101' });
  await call(admin.cancelDrain, { id: 'n5' });
  await call(admin.removeNode, { id: 'n5' });
  await call(admin.map, {});
  cluster.kill('n3');
  await cluster.scheduler.runFor(15_000);
  expect((await call(admin.cluster, {})).missing_replicas).not.toEqual([]);
  await call(admin.okToStop, { id: 'n2' });
  await call(admin.replaceNode, { id: 'n3' });

  // Parsing strips undeclared fields, so equality shows that there are none.
  for (const [name, response] of responses) expect(ADMIN_ROUTES[name].response.parse(response), name).toEqual(response);
  expect(new Set(responses.map(([name]) => name))).toEqual(new Set(ADMIN_ROUTE_NAMES));
});
