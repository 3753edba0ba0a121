/** Generates client load on a simulated cluster and reads its balance. */

import { containsSlot, slotOfKey } from '../../../src/shardctrl/index.ts';
import { get, put, type SimCluster, unwrap } from '../../support/sim-cluster.ts';

/** The first `count` hash tags whose slots the shard owns. */
export function tagsOf(cluster: SimCluster, shard: number, count: number): string[] {
  const { slots } = cluster
    .controller()
    .map()!
    .shards.find(({ id }) => id === shard)!;
  const tags: string[] = [];
  for (let i = 0; tags.length < count; i++) {
    if (containsSlot(slots, slotOfKey(Buffer.from(`{tag${i}}`)))) tags.push(`{tag${i}}`);
  }
  return tags;
}

/** Sends two reads per write, cycling through keys and nodes, at `perSecond` requests in total. */
export async function sendLoad(
  cluster: SimCluster,
  keys: readonly string[],
  perSecond: number,
  seconds: number,
): Promise<void> {
  const nodes = [...cluster.machines.values()].filter(({ node }) => node !== null).map(({ id }) => id);
  for (let i = 0; i < perSecond * seconds; i++) {
    const key = keys[i % keys.length]!;
    const at = nodes[Math.floor(i / keys.length) % nodes.length]!;
    void cluster.send(at, i % 3 === 0 ? put(key, 'value') : get(key));
    await cluster.scheduler.runFor(1_000 / perSecond);
  }
}

export const balance = async (cluster: SimCluster, id: string) =>
  unwrap(await cluster.settle(cluster.node(id).admin.balance({}, 3_000)));
