/** The features of level 4, which must stay off beside nodes of release 0.5.0, and work after finalizing. */
import { expect } from 'vitest';
import { codeOf, rawRequest } from '../../../src/kv/chaos/support/raw-http.js';
import type { QuorateClient } from '../../../src/kv/client/index.js';
import { type LocalCluster, type LocalNode, until } from '../support/local-cluster.js';
import { http, WAIT_MS } from './traffic.js';

const LOCK = 'held-across-upgrade';
const TAG = '{tag}/';

/** What the previous release has created for the features of level 4 to act on. */
export interface Prepared {
  /** A finished plan, which has left the shards uneven. */
  readonly plan: string;
  readonly slotsBeforePlan: readonly string[];
  readonly lease: string;
  readonly lockToken: bigint;
  /** A cursor of a watch of `TAG`, from before the first write. */
  readonly cursor: string;
}

const connectTo = (cluster: LocalCluster, { http }: LocalNode): QuorateClient =>
  cluster.connect({ endpoints: [http], direct: false, timeoutMs: WAIT_MS });

const slotsOfShards = async ({ admin }: QuorateClient) => (await admin.map()).shards.map(({ slots }) => slots);

const whenDone = ({ admin }: QuorateClient, plan: string) =>
  until(`plan ${plan}`, WAIT_MS, async () => (await admin.planStatus(plan))?.state === 'done');

async function startWatch(client: QuorateClient): Promise<string> {
  const watch = client.watch({ prefix: TAG });
  const { cursor } = (await watch.next()).value!;
  await watch.return();
  return cursor;
}

/** Writes a key with the hash tag, and waits until a watch that resumes from `cursor` reports it. */
async function expectResumed(client: QuorateClient, cursor: string): Promise<void> {
  const { revision } = await client.put(`${TAG}key`, 'value');
  const events = client.watch({ prefix: TAG, cursor, signal: AbortSignal.timeout(WAIT_MS) });
  for await (const event of events) if (event.type === 'put' && event.revision === revision) return;
  expect.unreachable('the watch did not report the write');
}

/** Call this while all nodes run the previous release. */
export async function prepareLevel4(cluster: LocalCluster): Promise<Prepared> {
  const node = cluster.nodes[0]!;
  const client = connectTo(cluster, node);
  const slotsBeforePlan = await slotsOfShards(client);
  const plan = (await client.admin.move({ slots: '0-99', to: 's2' })).id!;
  await whenDone(client, plan);
  const lease = (await client.grantLease({ ttl: '1h' })).id;
  const { token } = await http(node.http, `POST /v1/locks/${LOCK}?lease=${lease}`);
  return { plan, slotsBeforePlan, lease, lockToken: BigInt(String(token)), cursor: await startWatch(client) };
}

/** `upgraded` runs this build, and `old` the previous release, whose replicas would stop at a log entry of level 4. */
export async function expectLevel4Off(
  cluster: LocalCluster,
  { plan, lease }: Prepared,
  { upgraded, old }: Record<'upgraded' | 'old', LocalNode>,
): Promise<void> {
  const client = connectTo(cluster, upgraded);
  const refusal = { status: 409, code: 'upgrade_required' };
  await expect(client.admin.undoPlan(plan)).rejects.toMatchObject(refusal);
  await expect(client.admin.cancelDrain(old.id)).rejects.toMatchObject(refusal);
  await expect(client.admin.reshard({ replicas: 3 })).rejects.toMatchObject(refusal);
  await expectResumed(connectTo(cluster, old), await startWatch(client));

  // The replicas of both versions must apply this write. The procedure's verification compares them.
  const broken = `broken-through-${upgraded.id}`;
  await http(upgraded.http, `POST /v1/locks/${broken}?lease=${lease}`);
  await client.put(broken, 'overwritten');
}

/** Call this after finalizing. */
export async function useLevel4Features(cluster: LocalCluster, prepared: Prepared): Promise<void> {
  const node = cluster.nodes[0]!;
  const client = connectTo(cluster, node);
  const write = await rawRequest(node.http, `/v1/kv/${LOCK}`, { method: 'PUT', body: 'overwritten' });
  expect([write.status, codeOf(write)]).toEqual([409, 'lock_held']);
  expect(await client.inspectLock(LOCK)).toMatchObject({ token: prepared.lockToken });

  const cursors = [prepared.cursor, await startWatch(client)];
  expect(await client.admin.reshard({ replicas: 3 })).toMatchObject({ state: 'done', moves: [] });
  await whenDone(client, (await client.admin.undoPlan(prepared.plan)).id!);
  await expect.poll(() => slotsOfShards(client), { timeout: WAIT_MS }).toEqual(prepared.slotsBeforePlan);
  for (const cursor of cursors) await expectResumed(client, cursor);
}

/** Adds a node, because none of three can be drained. Its `http.unready_delay_ms` keeps the drain from finishing at once. */
export async function cancelDrainOfNewNode(cluster: LocalCluster, id: string): Promise<void> {
  const { admin } = cluster.connect({ timeoutMs: WAIT_MS });
  await cluster.whenReady(await cluster.join(id));
  expect(await admin.removeNode(id)).toHaveProperty('draining', true);
  expect(await admin.cancelDrain(id)).not.toHaveProperty('draining');
}
