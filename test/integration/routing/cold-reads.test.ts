/** Requests whose rows are not in memory, on a simulated cluster with slow disks and no cache. */
import { afterEach, expect, it, vi } from 'vitest';
import { kvMachineOf } from '../../../src/kv/cluster/replica/state-access.ts';
import { ReplicaCorruptError } from '../../../src/raft/index.ts';
import { slotOfKey } from '../../../src/shardctrl/index.ts';
import { SimEngine } from '../../support/engine/sim-engine-handle.ts';
import { get, SimCluster, slowDown } from '../../support/sim-cluster.ts';
import { batch, call, followerOf, moveKey } from './http-calls.ts';

const KEYS = ['a', 'b', 'c', 'd'];

afterEach(() => vi.restoreAllMocks());

async function coldCluster(): Promise<SimCluster> {
  const cluster = new SimCluster({ nodes: 3, shards: 2, raft: { rowCacheBytes: 0 } });
  for (const machine of cluster.machines.values()) slowDown(machine, (operation) => (operation === 'read' ? 10 : 0));
  for (const id of cluster.machines.keys()) await cluster.start(id);
  await cluster.untilHealthy();
  for (const key of KEYS) await cluster.put('n1', key, '1');
  await emptyWriteBuffers(cluster);
  return cluster;
}

async function emptyWriteBuffers(cluster: SimCluster): Promise<void> {
  for (const shard of [1, 2]) {
    const replicas = cluster.nodes.map(({ host }) => host.get(shard)!);
    await cluster.until(() => replicas.every(({ applied, lastIndex }) => applied === lastIndex), 'all to apply');
    await cluster.settle(Promise.all(replicas.map((replica) => replica.settled())));
  }
}

it('serves reads, writes, batches, transactions and history without a blocking read', async () => {
  const cluster = await coldCluster();
  const blocking = vi.spyOn(SimEngine.prototype, 'get');
  const requests: [line: string, body?: string | object, headers?: object][] = [
    ['GET /v1/kv/a'],
    ['GET /v1/kv/a?consistency=stale'],
    ['PUT /v1/kv/a', '2', { 'idempotency-key': 'put' }],
    ['POST /v1/batch', { ops: KEYS.map((key) => ({ op: 'incr', key })) }],
    ['POST /v1/txn', { success: [{ op: 'incr', key: 'b' }] }],
    ['POST /v1/txn', { success: KEYS.map((key) => ({ op: 'incr', key })) }, { 'idempotency-key': 'txn' }],
  ];
  for (const request of requests) {
    expect((await call(cluster, 'n1', ...request)).status, request[0]).toBe(200);
    await emptyWriteBuffers(cluster);
  }
  const results = await batch(
    cluster,
    'n1',
    KEYS.map((key) => ({ op: 'get', key })),
  );
  expect(results.map(({ value }) => value)).toEqual(['4', '4', '3', '3']);
  const shard = cluster.shard(1);
  expect(await cluster.settle(shard.query(() => shard.history.read(0, 2 ** 20)))).toMatchObject({ through: null });
  expect(blocking).not.toHaveBeenCalled();
  expect(cluster.node('n1').cacheReads.miss).toBeGreaterThanOrEqual(2);
});

it('reads from the new owner if the slot moves while the row is loading', async () => {
  const cluster = await coldCluster();
  const at = followerOf(cluster, 1);
  const { engine } = cluster.replica(at, 1);
  let finish: (() => void) | undefined;
  vi.spyOn(engine, 'getMany').mockImplementationOnce((keys) => {
    const values = keys.map((key) => engine.get(key));
    return new Promise((resolve) => {
      finish = () => resolve(values);
    });
  });
  const lookup = vi.spyOn(kvMachineOf(cluster.replica(at, 1)), 'lookup');
  await moveKey(cluster, 'b', 's2');
  const read = cluster.send(at, get('b'));
  await cluster.until(() => finish !== undefined, 'the load');
  await cluster.until(() => !kvMachineOf(cluster.replica(at, 1)).serves(slotOfKey(Buffer.from('b'))), 'the cutover');
  finish!();
  expect(await cluster.settle(read)).toMatchObject({ kind: 'found' });
  expect(lookup.mock.results[0]!.value).toMatchObject({ kind: 'not_serving' });
});

it('stops a replica whose row is corrupt, and reads from another', async () => {
  const cluster = await coldCluster();
  const at = followerOf(cluster, 1);
  const replica = cluster.replica(at, 1);
  vi.spyOn(replica.engine, 'getMany').mockRejectedValue(new ReplicaCorruptError('bad block'));
  expect(await cluster.value(at, 'b')).toBe('1');
  expect(replica.failure).toBe('bad block');
});
