/** The features of level 4, which must work while nodes of the previous release run beside this build's. */
import { expect } from 'vitest';
import { codeOf, rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import type { LocalCluster } from '../support/local-cluster.ts';
import { outputOf } from '../support/test-cluster.ts';
import { connectTo, type Mixed, moveSlots, slotsOfShards, whenDone } from './plans.ts';
import { http, WAIT_MS } from './traffic.ts';

const LOCK = 'held-across-upgrade';
const TAG = '{tag}/';

/** What the previous release has created for the features of level 4 to act on. */
interface Prepared {
  readonly lockToken: bigint;
  /** A cursor of a watch of `TAG`, from before the first write. */
  readonly cursor: string;
}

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
  const lease = (await client.grantLease({ ttl: '1h' })).id;
  const { token } = await http(node.http, `POST /v1/locks/${LOCK}?lease=${lease}`);
  return { lockToken: BigInt(String(token)), cursor: await startWatch(client) };
}

/** Each version acts on a plan and a cursor that the other one has made. */
export async function useLevel4Features(
  cluster: LocalCluster,
  prepared: Prepared,
  { upgraded, old }: Mixed,
): Promise<void> {
  for (const [node, other] of [
    [upgraded, old],
    [old, upgraded],
  ] as const) {
    const [client, otherClient] = [connectTo(cluster, node), connectTo(cluster, other)];
    const write = await rawRequest(node.http, `/v1/kv/${LOCK}`, { method: 'PUT', body: 'overwritten' });
    expect([write.status, codeOf(write)]).toEqual([409, 'lock_held']);
    expect(await client.inspectLock(LOCK)).toMatchObject({ token: prepared.lockToken });

    const cursors = [prepared.cursor, await startWatch(otherClient)];
    const { plan, slotsBefore } = await moveSlots(otherClient, '100-119');
    expect(await client.admin.reshard({ replicas: 3 })).toMatchObject({ state: 'done', moves: [] });
    await whenDone(client, (await client.admin.undoPlan(plan)).id!);
    await expect.poll(() => slotsOfShards(client), { timeout: WAIT_MS }).toEqual(slotsBefore);
    for (const cursor of cursors) await expectResumed(client, cursor);
  }
}

/** Adds a node, because none of three can be drained. Its `http.unready_delay_ms` keeps the drain from finishing at once. */
export async function cancelDrainOfNewNode(cluster: LocalCluster, id: string): Promise<void> {
  const { admin } = cluster.connect({ timeoutMs: WAIT_MS });
  const node = await cluster.join(id);
  await cluster.whenReady(node);
  expect(await admin.removeNode(id)).toHaveProperty('draining', true);
  expect(await admin.cancelDrain(id)).not.toHaveProperty('draining');
  await outputOf(cluster, ['nodes', 'drain', id, '--permanent']);
  await cluster.kill(node, 'SIGTERM');
  cluster.forget(node);
}
