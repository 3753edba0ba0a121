/** Makes `test/fixtures/data-VERSION` with this build. See the README there and docs/contributors/releasing.md. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { cpSync, existsSync, mkdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import root from '../../../package.json' with { type: 'json' };
import { jsonOf, rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import { until } from '../../../src/kv/chaos/support/until.ts';
import { runCli } from '../../kv/cli/run-cli.ts';
import { startFollower } from '../support/follower.ts';
import { countShared } from '../support/shared-commits.ts';
import {
  ALL_BYTES,
  binaryKey,
  DRAINED,
  type Facts,
  FIXTURES,
  LARGE_FIELD,
  type Level2Facts,
  type Level4Facts,
  MAX_LATENCY_MS,
  type Phase,
  type PhaseFacts,
  placeOrders,
  ROOT_TOKEN,
  startFixtureCluster,
  WEIGHT,
  wideKeys,
  writeLevel5Once,
  writeOnce,
  writeToHeldLock,
} from './fixture.ts';
import { writeLevel6 } from './level-6.ts';

const OUT = join(FIXTURES, `data-${root.version}`);
assert(!existsSync(OUT), `${OUT} exists, and the fixture of a release must never change`);

const workers = 2;
const started = await startFixtureCluster({
  workers,
  shards: 2,
  // The delay keeps the node's first drain from finishing before it is cancelled.
  launch: (id) => ({ environment: id === DRAINED.reusable ? { QUORATE_HTTP_UNREADY_DELAY_MS: '4000' } : {} }),
});
const { cluster, client, redis, close } = started;

const whenPlan = (id: string, state: string) =>
  until(`plan ${id} to be ${state}`, 60_000, async () => (await client.admin.planStatus(id))?.state === state);

async function cursorOf(filter: { key: string } | { prefix: string }): Promise<string> {
  const watch = client.watch(filter);
  const { cursor } = (await watch.next()).value!;
  await watch.return();
  return cursor;
}

/** Adds restore points to `points`. The first is a full copy, and each later one has the changes since the one before. */
async function takeRestorePoint(token: string): Promise<string> {
  const env = { ...cluster.environment, QUORATE_TOKEN: token };
  const follower = startFollower(join(OUT, 'points'), env, '--interval', '2s');
  try {
    const { created } = await follower.next();
    await until('the controller to record the point', 60_000, async () => {
      return ((await client.admin.cluster()).last_restore_point?.created ?? '') >= created;
    });
    return created;
  } finally {
    await follower.stop('SIGTERM');
  }
}

async function writeLevel2(phase: Phase, lease: string): Promise<Level2Facts> {
  await redis(`RPUSH ${phase}:list b a b`, `ZADD ${phase}:zset 1.5 x -inf y`, `MSET ${wideKeys(phase).join(' v ')} v`);
  const lock = `/v1/locks/${phase}-released?lease=${lease}`;
  const release = `${lock}&token=${jsonOf(await rawRequest(cluster.endpoints[0]!, lock, { method: 'POST' }))['token']}`;
  await rawRequest(cluster.endpoints[0]!, release, { method: 'DELETE', headers: { 'Idempotency-Key': phase } });
  await client.admin.changeSettings(phase === 'applied' ? { verifyEvery: '12h' } : { rebuildAfter: '10m' });
  const backupToken = (await client.admin.createToken({ name: `${phase}-backup`, roles: ['backup'] })).token;
  return { backupToken, release, point: await takeRestorePoint(backupToken) };
}

/** Returns the id of a backup receipt. The restore point that follows heals the corruption that this reports. */
async function writeLevel3(phase: Phase): Promise<string> {
  await placeOrders(client, phase);
  assert((await countShared(cluster, 'members')) > (await countShared(cluster, 'commits')), 'no commit was shared');
  await client.admin.request('PUT /v1/admin/backup-corruption', { restorable: null });
  const id = randomBytes(8).toString('hex');
  await client.admin.request('PUT /v1/admin/backup-receipt', { id, order: 1 });
  return id;
}

async function writeLevel4(phase: Phase): Promise<Level4Facts> {
  const { admin } = client;
  assert.deepEqual(await writeToHeldLock(client, phase), Array(3).fill('lock_held'));
  const tagCursor = await cursorOf({ prefix: `{${phase}}` });
  await client.put(`{${phase}}key`, 'tagged');

  const shards = (await admin.map()).shards.length;
  const slowCopy = { method: 'copy', maxRateBytes: 1_024 } as const;
  const cancelled = (await admin.reshard({ shards: shards + 1, weights: { s1: WEIGHT }, ...slowCopy })).id!;
  await admin.setPlanSpeed(cancelled, { maxLatencyMs: MAX_LATENCY_MS, maxRateBytes: 2_048 });
  await admin.planAction(cancelled, 'cancel');
  await whenPlan(cancelled, 'cancelled');
  await until('the empty shard to be removed', 10_000, async () => (await admin.map()).shards.length === shards);
  // Without a number of shards, the plan keeps the slots where they are, although the weights now differ.
  assert.deepEqual((await admin.reshard({ replicas: 3 })).moves, []);
  const undo = (await admin.undoPlan(cancelled)).id!;
  await whenPlan(undo, 'done');
  // None of three nodes can be drained, so this only puts the command into the log. `addAndDrain` cancels a real drain.
  await admin.cancelDrain('n2');
  return { cancelled, undo, tagCursor };
}

async function writeLevel5(phase: Phase): Promise<void> {
  await writeLevel5Once(client, phase);
  await client.transact(async (tx) =>
    tx.put(`${phase}-claimed`, String(await tx.count({ prefix: `${phase}-claims/` }))),
  );
  await redis(`HSET ${phase}:spliced large ${LARGE_FIELD} small 1`);
  await redis(`HINCRBY ${phase}:spliced small 1`);
  await client.admin.changeSettings({ auditWrites: [`${phase}-audited/`] });
}

async function addAndDrain(id: string, ...flags: string[]): Promise<void> {
  const node = await cluster.join(id);
  await cluster.whenReady(node);
  if (id === DRAINED.reusable) {
    await client.admin.removeNode(id);
    await client.admin.cancelDrain(id);
  }
  await quorate('nodes', 'drain', id, ...flags);
  await cluster.kill(node);
  cluster.forget(node);
}

async function writeEveryKind(phase: Phase): Promise<PhaseFacts> {
  const cursor = await cursorOf({ key: `${phase}/text` });
  await client.put(`${phase}/text`, 'first');
  const text = await client.put(`${phase}/text`, 'grüße', { contentType: 'text/plain; charset=utf-8' });
  await client.put(binaryKey(phase), ALL_BYTES);
  await client.batch([
    { op: 'put', key: `${phase}/empty`, value: '' },
    { op: 'put', key: `${phase}/large`, value: 'large'.repeat(20_000) },
    { op: 'put', key: `${phase}/deleted`, value: 'deleted' },
    { op: 'put', key: `${phase}/hour`, value: 'an hour', ttl: '1h' },
    { op: 'put', key: `${phase}/century`, value: 'a century' },
  ]);
  await client.touch(`${phase}/century`, '36500d');
  await writeOnce(client, phase);

  const lease = (await client.grantLease({ ttl: '24d' })).id;
  await client.put(`${phase}/leased`, 'leased', { lease });
  const acquire = (id: string, query = '') =>
    rawRequest(cluster.endpoints[0]!, `/v1/locks/${phase}-lock?lease=${id}${query}`, { method: 'POST' });
  const lockToken = jsonOf<{ token: string }>(await acquire(lease)).token;
  await acquire((await client.grantLease({ ttl: '24d' })).id, '&wait=100ms&keep_place=true');

  await redis(`SET ${phase}:string text`, `HSET ${phase}:hash a 1 b 2`, `SADD ${phase}:set x y`);

  await client.admin.putRole(phase, [{ prefix: `${phase}/`, access: 'read' }], { limits: { watches: 7 } });
  const { token } = await client.admin.createToken({ name: phase, roles: [phase] });
  const revoked = await client.admin.createToken({ name: 'revoked', roles: [phase] });
  await client.admin.revokeToken(revoked.id);
  const receipt = await writeLevel3(phase);
  const level4 = await writeLevel4(phase);
  await writeLevel5(phase);
  await writeLevel6(started, phase);
  const level2 = await writeLevel2(phase, lease);
  const tokens = { lockToken, token, revokedToken: revoked.token };
  return { cursor, textRevision: text.revision, lease, ...tokens, level2, receipt, level4 };
}

async function quorate(...args: string[]): Promise<void> {
  const { exit, out, err } = await runCli(args, { env: { ...cluster.environment, QUORATE_TOKEN: ROOT_TOKEN } });
  assert.equal(exit, 0, out + err);
}

try {
  mkdirSync(OUT);
  await quorate('restore', join(FIXTURES, 'backup-0.2.0/plain'));
  const [ancestor] = (await client.admin.request('GET /v1/ancestry', {})).ancestors;
  assert(ancestor !== undefined, 'the restore recorded no ancestor');
  await addAndDrain(DRAINED.reusable);
  await addAndDrain(DRAINED.permanent, '--permanent');
  const applied = await writeEveryKind('applied');
  const { layout } = await client.admin.reshard({ shards: 3, dryRun: true });
  const plan = (await client.admin.reshard({ shards: 3, ifLayout: layout, maxLatencyMs: MAX_LATENCY_MS })).id!;
  await whenPlan(plan, 'done');

  for (const node of cluster.nodes) await cluster.kill(node, 'SIGTERM');
  const state = join(cluster.node('n1').dataDir, 'state');
  const earlierState = join(cluster.dir, 'earlier-state');
  cpSync(state, earlierState, { recursive: true });
  for (const node of cluster.nodes) cluster.startNode(node);
  await cluster.whenHealthy();

  const logged = await writeEveryKind('logged');
  await quorate('backup', 'create', join(OUT, 'backup'));
  // Also waits until every replica has every entry.
  await quorate('verify', '--watch');
  const clusterId = (await client.admin.map()).cluster_id;
  await Promise.all(cluster.nodes.map((node) => cluster.kill(node, node.id === 'n3' ? 'SIGTERM' : 'SIGKILL')));
  // As after a power cut, which loses the recent writes of LevelDB but not those of the log.
  rmSync(state, { recursive: true });
  renameSync(earlierState, state);

  // A node creates its reserve again, which is megabytes of random bytes. LevelDB's text logs contain local paths.
  const flags = '--exclude=reserve --exclude=LOG --exclude=LOG.old --owner=0 --group=0 --numeric-owner --sort=name';
  for (const { id, dataDir } of cluster.nodes)
    execFileSync('tar', [...flags.split(' '), '-czf', join(OUT, `${id}.tar.gz`), '-C', dataDir, '.']);
  const levels = { hasLevel5: true, hasLevel6: true };
  const facts: Facts = { stoppedMs: Date.now(), clusterId, plan, ancestor, ...levels, workers, applied, logged };
  writeFileSync(join(OUT, 'facts.json'), `${JSON.stringify(facts, null, 2)}\n`);
} catch (error) {
  rmSync(OUT, { recursive: true, force: true });
  throw error;
} finally {
  await close();
}
