/** The features of level 5, which must be rejected beside nodes of the previous release, and work after finalizing. */
import { expect } from 'vitest';
import type { LocalCluster } from '../support/local-cluster.js';
import { connectTo, type Mixed, type Moved, moveSlots, slotsOfShards, whenDone } from './plans.js';
import { WAIT_MS } from './traffic.js';

const LIMITS = { maxLatencyMs: 80, maxRateBytes: 64 * 1024 * 1024 };
const QUOTA = 'level-5/quota';

/** Call this while all nodes run the previous release. */
export const prepareLevel5 = (cluster: LocalCluster): Promise<Moved> =>
  moveSlots(connectTo(cluster, cluster.nodes[0]!), '0-99');

/** The replicas of `old` would stop at a log entry of level 5. Returns the latest plan, which `old` has started. */
export async function expectLevel5Off(cluster: LocalCluster, { upgraded, old }: Mixed, slots: string): Promise<string> {
  const { plan } = await moveSlots(connectTo(cluster, old), slots);
  const client = connectTo(cluster, upgraded);
  const { admin } = client;
  const { maxLatencyMs, maxRateBytes } = LIMITS;
  for (const request of [
    () => admin.reshard({ shards: 4, maxLatencyMs }),
    () => admin.move({ slots, to: 's1', maxLatencyMs }),
    () => admin.undoPlan(plan, { maxLatencyMs }),
    () => admin.setPlanSpeed(plan, { maxLatencyMs }),
    () => admin.setPlanSpeed(plan, { maxRateBytes }),
    () => client.incr(QUOTA, 1, { max: 1 }),
    () => client.txn().incr(QUOTA, 1, { max: 1 }).put(`${QUOTA}/user`, '').commit(),
  ])
    await expect(request()).rejects.toMatchObject({ status: 409, code: 'upgrade_required' });
  await expect(connectTo(cluster, old).admin.move({ slots, to: 's1', maxLatencyMs })).rejects.toMatchObject({
    status: 400,
    message: expect.stringContaining('max_latency_ms'),
  });
  await expect(connectTo(cluster, old).incr(QUOTA, 1, { max: 1 })).rejects.toMatchObject({ status: 400 });
  expect(await admin.planStatus()).toMatchObject({ id: plan });
  return plan;
}

/** Call this after finalizing. */
export async function useLevel5Features(cluster: LocalCluster, first: Moved, latestPlan: string): Promise<void> {
  const client = connectTo(cluster, cluster.nodes[0]!);
  expect(await client.incr(QUOTA, 1, { max: 1 })).toMatchObject({ value: 1n });
  await expect(client.incr(QUOTA, 1, { max: 1 })).rejects.toMatchObject({ status: 409, code: 'out_of_range' });
  await client.delete(QUOTA);
  const { maxLatencyMs } = LIMITS;
  expect(await client.admin.setPlanSpeed(latestPlan, { maxLatencyMs })).toMatchObject({ max_latency_ms: maxLatencyMs });
  const { layout } = await client.admin.undoPlan(first.plan, { dryRun: true });
  const undo = await client.admin.undoPlan(first.plan, { ifLayout: layout, ...LIMITS });
  expect(undo).toMatchObject({ max_latency_ms: maxLatencyMs });
  await whenDone(client, undo.id!);
  await expect.poll(() => slotsOfShards(client), { timeout: WAIT_MS }).toEqual(first.slotsBefore);
}
