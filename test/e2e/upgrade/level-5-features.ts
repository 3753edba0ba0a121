/** The features of level 5, which must work while nodes of the previous release run beside this build's. */
import { expect } from 'vitest';
import { rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import type { LocalCluster } from '../support/local-cluster.ts';
import { connectTo, type Mixed, type Moved, moveSlots, slotsOfShards, whenDone } from './plans.ts';
import { redis, WAIT_MS } from './traffic.ts';

const LIMITS = { maxLatencyMs: 80, maxRateBytes: 64 * 1024 * 1024 };
const QUOTA = 'level-5/quota';

const LOG = 'level-5/{log}';

/** Each succeeds in this order. */
const requestsOf = (client: QuorateClient): (() => Promise<unknown>)[] => [
  () => client.log(LOG).append('alone'),
  () => client.txn().append(LOG, 'in a transaction').put('level-5/other', 'v').commit(),
  () =>
    client
      .batch([{ op: 'append', key: LOG, value: 'in a batch' }])
      .then(([result]) => (result.status === 'rejected' ? Promise.reject(result.reason) : result)),
  () => client.txn().ifEmpty({ prefix: 'level-5/empty/' }).put('level-5/other', 'v').commit(),
  () => client.txn().ifEmpty({ prefix: 'level-5/{tag}/' }).get('level-5/other').commit(),
  () => client.transact(async (tx) => tx.put('level-5/count', String(await tx.count({ prefix: `${LOG}/` })))),
  () => client.admin.changeSettings({ auditWrites: ['level-5/'] }),
];

const listWithFingerprint = ({ http }: Mixed['old']) => rawRequest(http, '/v1/kv?prefix=level-5/&fingerprint=true');

const HASH = 'level-5:hash';
const FIELDS = Array.from({ length: 1_000 }, (_, i) => `field${i} value`);

/** A change to one field of a large hash is logged as a `splice`. */
async function changeLargeHash(cluster: LocalCluster, writer: Mixed['old'], reader: Mixed['old']): Promise<void> {
  await redis(cluster, writer.redis!, `DEL ${HASH}`, `HSET ${HASH} ${FIELDS.join(' ')}`);
  expect(await redis(cluster, writer.redis!, `HSET ${HASH} field500 changed`)).toEqual([0]);
  const replies = await redis(cluster, reader.redis!, `HMGET ${HASH} field0 field500 field999`, `HLEN ${HASH}`);
  expect(replies).toEqual([['value', 'changed', 'value'], FIELDS.length]);
}

/** Call this while all nodes run the previous release. */
export const prepareLevel5 = (cluster: LocalCluster): Promise<Moved> =>
  moveSlots(connectTo(cluster, cluster.nodes[0]!), '0-99');

export async function useLevel5Features(cluster: LocalCluster, first: Moved, { upgraded, old }: Mixed): Promise<void> {
  const { plan: latestPlan } = await moveSlots(connectTo(cluster, old), '140-159');
  const client = connectTo(cluster, upgraded);
  expect(await client.incr(QUOTA, 1, { max: 1 })).toMatchObject({ value: 1n });
  await expect(client.incr(QUOTA, 1, { max: 1 })).rejects.toMatchObject({ status: 409, code: 'out_of_range' });
  await client.delete(QUOTA);
  await changeLargeHash(cluster, upgraded, old);
  for (const request of requestsOf(client)) await request();
  expect(String((await client.get('level-5/count'))?.value)).toBe('3');
  for (const node of cluster.nodes) {
    expect(JSON.parse(String((await listWithFingerprint(node)).body))).toHaveProperty('fingerprint');
    await connectTo(cluster, node).put(`level-5/${node.id}`, 'v');
    await expect.poll(() => cluster.logOf(node)).toContain(`"operation":"put","key":"level-5/${node.id}"`);
  }
  const { maxLatencyMs } = LIMITS;
  expect(await client.admin.setPlanSpeed(latestPlan, { maxLatencyMs })).toMatchObject({ max_latency_ms: maxLatencyMs });
  const { layout } = await client.admin.undoPlan(first.plan, { dryRun: true });
  const undo = await client.admin.undoPlan(first.plan, { ifLayout: layout, ...LIMITS });
  expect(undo).toMatchObject({ max_latency_ms: maxLatencyMs });
  await whenDone(client, undo.id!);
  await expect.poll(() => slotsOfShards(client), { timeout: WAIT_MS }).toEqual(first.slotsBefore);
}
