/** Shared steps of the tests for node replacement and in-place rebuilds. */
import { expect } from 'vitest';
import { groupOf, incarnationOf, rebuildsOf } from '../../../src/shardctrl/index.ts';
import type { SimCluster } from '../../support/sim-cluster.ts';
import { KEYS, verify } from '../verify/verify-helpers.ts';

/** The newest map of any running node. */
export const mapOf = ({ nodes }: SimCluster) => nodes.sort((a, b) => b.maps.epoch - a.maps.epoch)[0]!.maps.map!;

export const replicaIdOf = (cluster: SimCluster, node: string, group: number): number | undefined =>
  groupOf(mapOf(cluster), group)!.members.find((member) => member.node === node)?.replica;

/** The failing checks of `/readyz`. */
export function causesOf(cluster: SimCluster, node: string): string {
  const { checks } = cluster.node(node).admin.readiness();
  return checks.flatMap(({ ok, name, detail }) => (ok ? [] : `${name}: ${detail}`)).join('; ');
}

/** Waits until the nodes are admitted and ready, then checks that all data is intact and fully replicated. */
export async function expectRestored(cluster: SimCluster, ...ids: string[]): Promise<void> {
  const isBack = (id: string) =>
    incarnationOf(mapOf(cluster), id) === cluster.machine(id).incarnation && causesOf(cluster, id) === '';
  await cluster.until(() => ids.every(isBack) && rebuildsOf(mapOf(cluster)).length === 0, 'the rebuilds to end');
  for (const { members, replicas } of mapOf(cluster).shards) expect(members).toHaveLength(replicas);
  for (const key of KEYS) expect(await cluster.value(ids[0]!, key)).toBe('v');
  expect((await verify(cluster, ids[0])).result).toBe('clean');
}
