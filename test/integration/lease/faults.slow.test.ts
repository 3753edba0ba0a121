/** Leases during outages, moves and restores. */
import { expect, it, vi } from 'vitest';
import { leaseKey } from '../../../src/kv/api/format/lease-codec.ts';
import { Leases } from '../../../src/kv/data/lease/leases.ts';
import { Finisher } from '../../../src/kv/data/txn/finisher.ts';
import { backupOf, Destination } from '../../sim/restore/destination.ts';
import { collectBackup } from '../../support/collect-backup.ts';
import { dropMessages } from '../../support/transport/raft-frames.ts';
import { reshard } from '../scenarios/helpers.ts';
import { afterFirst, keyOn, SOLO_STEPS, useSoloCommits } from '../txn/helpers.ts';
import { LeaseCluster } from './lease-cluster.ts';

/** Returns a lease of s1 with a key on each shard. */
async function leaseWithKeys(cluster: LeaseCluster, ttl: string) {
  const lease = await cluster.grant(ttl, 1);
  const keys = [1, 2, 3].map((shard) => keyOn(cluster.sim, shard, `k${shard}`));
  await cluster.attach(lease, keys);
  return { lease, keys };
}

const cutOff = ({ sim }: LeaseCluster, shard: number) =>
  sim.network.filterRaft((frame) => dropMessages(frame, shard, () => true));

it('is saved by a renewal that comes between the decision to end it and the end', async () => {
  const cluster = await LeaseCluster.start();
  const { lease, keys } = await leaseWithKeys(cluster, '1s');
  const { expire } = Leases.prototype;
  let renewal: { status: number } | undefined;
  const spy = vi.spyOn(Leases.prototype, 'expire').mockImplementationOnce(async function (this: Leases, ...args) {
    renewal = await cluster.send(`POST /v1/leases/${lease}/renew`);
    return expire.apply(this, args);
  });
  await cluster.sim.until(() => renewal !== undefined, 'the renewal');
  spy.mockRestore();
  await cluster.sim.scheduler.runFor(900);
  expect([renewal!.status, await cluster.keys()]).toEqual([200, keys]);
});

const OUTAGES: Record<string, (cluster: LeaseCluster) => Promise<unknown>> = {
  async 'the loss of its leader'({ sim }) {
    const leader = sim.leaderOf(1)!;
    sim.isolate(leader);
    await sim.until(() => ![leader, null].includes(sim.leaderOf(1)), 'a new leader');
    sim.heal();
  },
  async 'a partition of its shard'(cluster) {
    cutOff(cluster, 1);
    await cluster.sim.scheduler.runFor(20_000);
    cluster.sim.network.filterRaft(null);
  },
  async 'a restart of all nodes'({ sim }) {
    for (const id of sim.machines.keys()) sim.kill(id, 'power-cut');
    await sim.scheduler.runFor(3_600_000);
    for (const id of sim.machines.keys()) await sim.start(id);
  },
};

it.each(Object.keys(OUTAGES))('can be renewed after %s, and then ends as usual', async (outage) => {
  const cluster = await LeaseCluster.start();
  const { sim } = cluster;
  const { lease, keys } = await leaseWithKeys(cluster, '1s');
  await OUTAGES[outage]!(cluster);
  await sim.until(() => sim.leaderOf(1) !== null, 'a leader');
  await sim.scheduler.runFor(1_500);
  expect(await cluster.status(`POST /v1/leases/${lease}/renew`)).toBe(200);
  expect(await cluster.keys()).toEqual(keys);
  expect(await cluster.untilStored(0)).toBeLessThan(4_000);
});

it('ends at most 13 s after an outage, however long its TTL', async () => {
  const cluster = await LeaseCluster.start();
  await leaseWithKeys(cluster, '50m');
  await OUTAGES['a restart of all nodes']!(cluster);
  await cluster.sim.untilHealthy();
  expect(await cluster.untilStored(0)).toBeLessThan(13_500);
});

it('ends although its leader keeps changing', async () => {
  const cluster = await LeaseCluster.start();
  const { sim } = cluster;
  await leaseWithKeys(cluster, '3s');
  for (let round = 0; cluster.storedKeys() !== 0; round++) {
    expect(round).toBeLessThan(12);
    sim.isolate(sim.leaderOf(1)!);
    const deposed = sim.leaderOf(1);
    await sim.until(() => ![deposed, null].includes(sim.leaderOf(1)), 'a new leader');
    sim.heal();
    await sim.scheduler.runFor(1_000);
  }
});

it('deletes none of its keys while the shard of one is down, and delays no other lease', async () => {
  const cluster = await LeaseCluster.start();
  const { lease, keys } = await leaseWithKeys(cluster, '1h');
  const other = await cluster.grant('5s', 1);
  await cluster.attach(other, [keyOn(cluster.sim, 2, 'other')]);
  cutOff(cluster, 3);
  expect(await cluster.call(`DELETE /v1/leases/${lease}`)).toMatchObject({ code: 'outcome_unknown' });
  expect(await cluster.status(`POST /v1/leases/${lease}/renew`)).toBe(404);
  expect(await cluster.status(`GET /v1/kv/${keys[1]}`)).toBe(200);
  expect(await cluster.status(`GET /v1/kv/${keyOn(cluster.sim, 2, 'other')}`)).toBe(404);
  cluster.sim.network.filterRaft(null);
  await cluster.untilStored(0);
});

it.each(['txn', 'txn_lock', 'txn_commit', ...SOLO_STEPS] as const)(
  'deletes its keys although its leader dies after %s',
  async (step) => {
    const cluster = await LeaseCluster.start();
    await leaseWithKeys(cluster, '1s');
    await cluster.sim.scheduler.runFor(100);
    if (SOLO_STEPS.includes(step)) useSoloCommits();
    afterFirst(cluster.sim, step, () => cluster.sim.kill(cluster.sim.leaderOf(1)!));
    await cluster.untilStored(0);
    expect(cluster.sim.nodes).toHaveLength(2);
  },
);

it.each(['lease', 'key'])('deletes its keys although the slot of the %s moves as it ends', async (moved) => {
  const cluster = await LeaseCluster.start();
  const { lease, keys } = await leaseWithKeys(cluster, '1s');
  // Keeps the slot frozen or exporting beyond the deadline.
  afterFirst(cluster.sim, 'freeze', () => cutOff(cluster, 2));
  await cluster.startMove(moved === 'lease' ? leaseKey(lease) : Buffer.from(keys[2]!), 2);
  await cluster.sim.scheduler.runFor(6_000);
  cluster.sim.network.filterRaft(null);
  await cluster.sim.untilPlanEnds();
  expect(await cluster.status(`POST /v1/leases/${lease}/renew`)).toBe(moved === 'lease' ? 200 : 404);
  await cluster.untilStored(0);
});

it('keeps its keys and locks through a split and a merge', async () => {
  const cluster = await LeaseCluster.start({ shards: 1 });
  const leases = [await cluster.grant(), await cluster.grant(), await cluster.grant()];
  for (const lease of leases) {
    await cluster.attach(lease, [`a${lease}`, `b${lease}`]);
    await cluster.call(`POST /v1/locks/l?lease=${lease}&keep_place=true`, { body: { holder: lease } });
  }
  for (const shards of [4, 2]) {
    await reshard(cluster.sim, shards);
    await cluster.call(`DELETE /v1/leases/${leases.shift()}`);
    expect(await cluster.call('GET /v1/locks/l')).toMatchObject({ holder: leases[0], waiters: leases.length - 1 });
    expect(await cluster.keys()).toHaveLength(2 * leases.length + 1);
  }
});

it('is left out of a restore with its keys and locks, also those of an unfinished transaction', async () => {
  const source = await LeaseCluster.start();
  const { http, random, scheduler } = source.sim;
  const { lease, keys } = await leaseWithKeys(source, '10s');
  const name = keyOn(source.sim, 2, 'lock');
  const waiter = await source.grant('1h', 1);
  await source.call(`POST /v1/locks/${name}?lease=${lease}`);
  const unfinished = vi.spyOn(Finisher.prototype, 'commit').mockReturnValue(true);
  await source.call(`POST /v1/locks/${name}?lease=${waiter}&keep_place=true`, { body: { holder: 'next' } });
  const client = http.client({ endpoints: ['http://n1:80'], timeoutMs: 8_000, direct: false, random });
  const { pages } = await source.sim.settle(collectBackup(scheduler, { client }));
  unfinished.mockRestore();

  const destination = await Destination.start();
  const backup = await backupOf(pages);
  await backup.verify();
  expect(backup.leased).toMatchObject({ leases: 2, keys: keys.length + 1, records: keys.length + 6 });
  await destination.restore(backup);
  expect(destination.storedKeys()).toBe(0);
});
