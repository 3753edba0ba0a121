/** Runs this build on the data directories and the backup of every release since 0.3.0. */
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { jsonOf, rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import {
  ALL_BYTES,
  binaryKey,
  DRAINED,
  type Facts,
  type FixtureCluster,
  LARGE_FIELD,
  logName,
  MAX_LATENCY_MS,
  orderKeys,
  PHASES,
  type Phase,
  type PhaseFacts,
  placeOrders,
  spreadKeys,
  WEIGHT,
  wideKeys,
  writeLevel5Once,
  writeOnce,
  writeToHeldLock,
} from './fixture.ts';
import { expectLevel6Phase, expectReadOnly, writeLevel6Once } from './level-6.ts';
import { RELEASED } from './released.ts';

const HOUR_MS = 3_600_000;

/** Does not apply to a restore point, which has no idempotency records. */
async function expectReplayed({ client }: FixtureCluster, phase: Phase, facts: PhaseFacts): Promise<void> {
  if (facts.receipt !== undefined) await placeOrders(client, phase);
  expect(await writeOnce(client, phase)).toEqual({ counter: 41n, deleted: true });
}

/** Only the data directories keep leases. This ends the lease, so that the keys are then those of a restore. */
async function expectAndEndLease({ client }: FixtureCluster, phase: Phase, facts: PhaseFacts): Promise<void> {
  expect(await client.get(`${phase}/leased`)).toMatchObject({ lease: facts.lease, value: Buffer.from('leased') });
  expect(await client.renewLease(facts.lease)).toMatchObject({ ttlMs: 24 * 24 * HOUR_MS });
  expect(await client.inspectLock(`${phase}-lock`)).toMatchObject({ token: expect.any(BigInt), waiters: 1 });
  await client.revokeLease(facts.lease);
}

/** A restore leaves out a lock's holder and its waiters. The next holder must still fence off the earlier one. */
async function expectLockFree({ client }: FixtureCluster, phase: Phase, facts: PhaseFacts): Promise<void> {
  expect(await client.inspectLock(`${phase}-lock`)).toBeNull();
  const lock = await client.lock(`${phase}-lock`, { waitMs: 0 });
  expect(lock.token).toBeGreaterThan(BigInt(facts.lockToken));
  await lock.release();
}

async function expectPhase({ cluster, client, redis }: FixtureCluster, phase: Phase, facts: PhaseFacts): Promise<void> {
  const items = (await client.listPage({ prefix: `${phase}/` })).items;
  expect(items.map(({ key, value }) => [key.toString('latin1'), value?.toString('latin1')])).toEqual([
    [binaryKey(phase).toString('latin1'), ALL_BYTES.toString('latin1')],
    [`${phase}/century`, 'a century'],
    [`${phase}/counter`, '41'],
    [`${phase}/empty`, ''],
    [`${phase}/hour`, 'an hour'],
    [`${phase}/large`, 'large'.repeat(20_000)],
    [`${phase}/text`, Buffer.from('grüße').toString('latin1')],
    ...spreadKeys(phase).map((key) => [key, '3']),
  ]);
  expect(await client.get(`${phase}/text`)).toMatchObject({
    contentType: 'text/plain; charset=utf-8',
    version: 2,
    expiresInMs: null,
  });
  const hoursLeft = async (key: string) => Math.round((await client.get(key))!.expiresInMs! / HOUR_MS);
  expect([await hoursLeft(`${phase}/hour`), await hoursLeft(`${phase}/century`)]).toEqual([1, 36_500 * 24]);

  await expect(client.renewLease(facts.lease)).rejects.toMatchObject({ code: 'lease_not_found' });

  const replies = await redis(`GET ${phase}:string`, `HGETALL ${phase}:hash`, `SMISMEMBER ${phase}:set x y z`);
  expect(replies).toEqual(['text', ['a', '1', 'b', '2'], [1, 1, 0]]);

  expect(await client.admin.role(phase)).toMatchObject({ limits: { watches: 7 } });
  const status = async (token: string, key: string) =>
    (await rawRequest(cluster.endpoints[0]!, `/v1/kv/${key}`, { headers: { Authorization: `Bearer ${token}` } }))
      .status;
  expect(await status(facts.token, `${phase}/text`)).toBe(200);
  expect(await status(facts.token, 'other')).toBe(403);
  expect(await status(facts.revokedToken, `${phase}/text`)).toBe(401);

  if (facts.level2 === undefined) return;
  const wide = wideKeys(phase);
  expect(
    await redis(`LRANGE ${phase}:list 0 -1`, `ZRANGE ${phase}:zset 0 -1 WITHSCORES`, `EXISTS ${wide.join(' ')}`),
  ).toEqual([['b', 'a', 'b'], ['y', '-inf', 'x', '1.5'], wide.length]);
  await cluster.connect({ token: facts.level2.backupToken }).admin.exportAccess();
  expect(await status(facts.level2.backupToken, `${phase}/text`)).toBe(403);

  if (facts.receipt === undefined) return;
  const orders = (await client.listPage({ prefix: `${phase}-orders/` })).items.map(({ value }) => String(value));
  expect(orders).toEqual(orderKeys(phase).sort());
  expect((await client.getJson(`${phase}-sold`))?.value).toBe(orders.length);
}

/** Checks the state of feature level 2 that only the data directories have. */
async function expectLevel2Cluster({ cluster, client }: FixtureCluster, facts: Facts): Promise<void> {
  expect(await client.admin.settings()).toMatchObject({ verify_every: '12h', rebuild_after: '10m' });
  // The status shows what the controller has applied so far, and the verification is at the end of its log.
  await expect
    .poll(() => client.admin.cluster(), { timeout: 30_000 })
    .toMatchObject({
      verification: { result: 'clean' },
      last_restore_point: { created: expect.any(String) },
    });
  for (const phase of PHASES) {
    const repeat = { method: 'DELETE', headers: { 'Idempotency-Key': phase } };
    expect(jsonOf(await rawRequest(cluster.endpoints[0]!, facts[phase].level2!.release, repeat))).toEqual({
      released: true,
    });
  }
}

/** Checks the state of feature level 4 that only the data directories have. The phase's lock must still be held. */
async function expectLevel4Phase({ client }: FixtureCluster, phase: Phase, { level4 }: PhaseFacts): Promise<void> {
  if (level4 === undefined) return;
  expect(await writeToHeldLock(client, phase)).toEqual(Array(3).fill('lock_held'));
  expect(await client.admin.planStatus(level4.cancelled)).toMatchObject({ state: 'cancelled' });
  expect(await client.admin.planStatus(level4.undo)).toMatchObject({
    state: 'done',
    cause: `undoes plan ${level4.cancelled}`,
  });
  for await (const event of client.watch({ prefix: `{${phase}}`, cursor: level4.tagCursor })) {
    if (event.type !== 'put') continue;
    expect(String(event.value)).toBe('tagged');
    break;
  }
}

async function expectLevel5Replayed({ client }: FixtureCluster, phase: Phase): Promise<void> {
  expect(await writeLevel5Once(client, phase)).toEqual({
    position: '1',
    quota: [1n, 'out_of_range'],
    claims: [true, false],
  });
}

/** Checks the data of feature level 5, and that the phase's log continues after its last entry. */
async function expectLevel5Phase({ client, redis }: FixtureCluster, phase: Phase): Promise<void> {
  const log = client.log(logName(phase));
  // A restored cluster has the newest level, while the directories keep that of their release.
  if ((await client.admin.upgradeStatus()).level > 5) {
    for (const key of [logName(phase), `${logName(phase)}/${'1'.padStart(20, '0')}`])
      await expect(client.put(key, '0')).rejects.toMatchObject({ code: 'log_protected' });
  }
  expect(await log.append('new')).toMatchObject({ position: '3' });
  const entries: string[] = [];
  for await (const { value } of log.read()) entries.push(String(value));
  expect(entries).toEqual(['alone', 'first', 'new']);
  for (const key of [`${phase}-quota`, `${phase}-claimed`]) expect((await client.getJson(key))?.value).toBe(1);
  expect(await redis(`HMGET ${phase}:spliced large small`)).toEqual([[LARGE_FIELD, '2']]);
}

const expectAudited = async ({ client }: FixtureCluster, phase: Phase): Promise<void> =>
  expect(await client.admin.settings()).toMatchObject({ audit_writes: [`${phase}-audited/`] });

/** Undoes an undo. That restores the weight of s1 only if the stored plan still has the layout from before it. */
async function expectUndoable({ client: { admin } }: FixtureCluster, undo: string): Promise<void> {
  const weight = async () => (await admin.map()).shards[0]!.weight;
  expect(await weight()).not.toBe(WEIGHT);
  await admin.undoPlan(undo);
  await expect.poll(weight, { timeout: 30_000 }).toBe(WEIGHT);
}

async function expectAncestors({ client }: FixtureCluster, ancestors: readonly string[]): Promise<void> {
  expect(await client.admin.request('GET /v1/ancestry', {})).toMatchObject({ ancestors });
}

async function expectWritable({ client, redis }: FixtureCluster, phase: Phase, facts: PhaseFacts): Promise<void> {
  const written = await client.put(`${phase}/text`, 'new');
  expect(BigInt(written.revision)).toBeGreaterThan(BigInt(facts.textRevision));
  expect(await redis(`HINCRBY ${phase}:hash b 1`, `SADD ${phase}:set y z`)).toEqual([3, 1]);
  if (facts.level2) expect(await redis(`LPOP ${phase}:list`, `ZINCRBY ${phase}:zset 1 x`)).toEqual(['b', '2.5']);
}

describe.each(RELEASED)('$name', ({ directory, facts, isNewest, start }) => {
  it('starts on the data directories, replays their logs and has everything', async () => {
    // The nodes get new ports, and find each other through their configuration.
    const started = await start({
      prepare: ({ id, dataDir }) => {
        if (!Object.values(DRAINED).includes(id))
          execFileSync('tar', ['-xzf', join(directory, `${id}.tar.gz`), '-C', dataDir]);
      },
    });
    const { cluster, client, quorate } = started;
    expect(await client.admin.map()).toMatchObject({ cluster_id: facts.clusterId, shards: { length: 3 } });
    expect(await client.admin.planStatus(facts.plan)).toMatchObject({ state: 'done' });
    expect(await client.admin.planReceipts(facts.plan)).toContainEqual(expect.objectContaining({ method: 'split' }));
    if (facts.applied.level2) await expectLevel2Cluster(started, facts);
    for (const phase of PHASES) {
      const changes: string[] = [];
      for await (const event of client.watch({ key: `${phase}/text`, cursor: facts[phase].cursor })) {
        if (event.type === 'put' && changes.push(String(event.value)) === 2) break;
      }
      expect(changes).toEqual(['first', 'grüße']);
      // Only a restore changes these.
      expect(await client.get(`${phase}/text`)).toMatchObject({ revision: facts[phase].textRevision });
      expect(await client.inspectLock(`${phase}-lock`)).toMatchObject({ token: BigInt(facts[phase].lockToken) });
      const id = facts[phase].receipt;
      if (id !== undefined) await client.admin.request('PUT /v1/admin/backup-receipt', { id, order: 1, check: true });
      await expectLevel4Phase(started, phase, facts[phase]);
      await expectAndEndLease(started, phase, facts[phase]);
      await expectReplayed(started, phase, facts[phase]);
      await expectPhase(started, phase, facts[phase]);
      await expectWritable(started, phase, facts[phase]);
      if (!facts.hasLevel5) continue;
      await expectLevel5Replayed(started, phase);
      await expectLevel5Phase(started, phase);
      for (const plan of [facts.plan, facts[phase].level4!.cancelled])
        expect(await client.admin.planStatus(plan)).toMatchObject({ max_latency_ms: MAX_LATENCY_MS });
      if (!facts.hasLevel6) continue;
      await writeLevel6Once(started, phase);
      await expectLevel6Phase(started, phase);
      await expectReadOnly(started, phase);
    }
    if (facts.hasLevel5) await expectAudited(started, 'logged');

    if (facts.ancestor) await expectAncestors(started, [facts.ancestor]);
    if (facts.logged.level4) await expectUndoable(started, facts.logged.level4.undo);

    // Compares the rows that this build derived from the log of n1 with those that the release wrote on the others.
    await quorate('verify', '--watch');
    // A replica that cannot read its files is rebuilt from the others, which would hide the failure.
    for (const node of cluster.nodes) {
      const metrics = String((await rawRequest(node.http, '/metrics')).body);
      expect(metrics).toMatch(/^quorate_raft_snapshots_total\{.*outcome="installed".*\} 0$/m);
      expect(cluster.logOf(node)).not.toMatch(/"level":[56]0,/);
    }

    if (facts.applied.level2 === undefined) return;
    await cluster.whenReady(await cluster.join(DRAINED.reusable));
    const rejected = await cluster.join(DRAINED.permanent);
    await expect.poll(() => cluster.logOf(rejected), { timeout: 60_000 }).toContain('was removed from this cluster');
  });

  // The later point is restored on top of the earlier one, so it reads the files of both.
  const points = PHASES.filter((phase) => facts[phase].level2 && (isNewest || phase === 'logged'));
  it.each(points)('restores the point after the %s writes', async (phase) => {
    const started = await start({ nodes: 2 });
    await started.quorate('restore', join(directory, 'points'), '--at', facts[phase].level2!.point);
    expect((await started.client.get('logged/text')) !== null).toBe(phase === 'logged');
    if (facts.ancestor) await expectAncestors(started, [facts.clusterId, facts.ancestor]);
    for (const written of PHASES.slice(0, PHASES.indexOf(phase) + 1)) {
      await expectLockFree(started, written, facts[written]);
      await expectPhase(started, written, facts[written]);
      await expectWritable(started, written, facts[written]);
      if (facts.hasLevel5) await expectLevel5Phase(started, written);
      if (facts.hasLevel6) await expectLevel6Phase(started, written);
    }
  });

  it('restores the backup', async () => {
    const started = await start({ nodes: 2 });
    await started.quorate('restore', join(directory, 'backup'));
    if (facts.ancestor) await expectAncestors(started, [facts.clusterId, facts.ancestor]);
    for (const phase of PHASES) {
      await expectLockFree(started, phase, facts[phase]);
      await expectReplayed(started, phase, facts[phase]);
      await expectPhase(started, phase, facts[phase]);
      await expectWritable(started, phase, facts[phase]);
      if (!facts.hasLevel5) continue;
      await expectLevel5Replayed(started, phase);
      await expectLevel5Phase(started, phase);
      if (!facts.hasLevel6) continue;
      await writeLevel6Once(started, phase);
      await expectLevel6Phase(started, phase);
    }
    if (facts.hasLevel5) await expectAudited(started, 'logged');
  });
});
