/** Calls the data routes of a simulated node. */
import type { BatchOp, OpResult } from '../../../src/kv/api/index.ts';
import { slotOfKey } from '../../../src/shardctrl/index.ts';
import { handleApi } from '../../support/http-exchange.ts';
import { type SimCluster, unwrap } from '../../support/sim-cluster.ts';

/** @param line the method and target, such as `GET /v1/kv/a` */
export async function call(cluster: SimCluster, id: string, line: string, body: string | object = '', headers = {}) {
  const [method = '', url = ''] = line.split(' ');
  const bytes = Buffer.from(typeof body === 'string' ? body : JSON.stringify(body));
  const response = await cluster.settle(handleApi(cluster.node(id).kv, { method, url, headers, body: bytes }));
  const text = response.body.toString();
  return { ...response, text, token: response.headers['x-quorate-session']!, json: () => JSON.parse(text) };
}

export async function batch(cluster: SimCluster, id: string, ops: BatchOp[], query = ''): Promise<OpResult[]> {
  return (await call(cluster, id, `POST /v1/batch${query}`, { ops })).json().results;
}

/** Starts to move the slot of `key`. */
export async function moveKey(cluster: SimCluster, key: string, to: string): Promise<void> {
  const move = { slots: String(slotOfKey(Buffer.from(key))), to, dry_run: false };
  unwrap(await cluster.settle(cluster.node(cluster.leaderOf(0)!).admin.move(move, 8_000)));
}

/** Returns a node that has a replica of the shard and does not lead it. */
export const followerOf = (cluster: SimCluster, shard: number): string =>
  cluster.nodes[0]!.maps.membersOf(shard).find((id) => id !== cluster.leaderOf(shard))!;
