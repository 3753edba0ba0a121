/** A line on which large values come back: what else is answered on it. */
import { expect, it } from 'vitest';
import { get, put, SimCluster } from '../../support/sim-cluster.js';
import { slowLink } from '../../support/slow-link.js';

const VALUE_BYTES = 1_000_000;
/** 100 Mbit/s. */
const LINK_BYTES_PER_S = 12_500_000;

it.each([40, 100])('acknowledges writes promptly behind %i large read responses', async (count) => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, replicas: 2 });
  const leader = cluster.leaderOf(1)!;
  const members = cluster.node('n1').maps.membersOf(1);
  const entryNode = ['n1', 'n2', 'n3'].find((id) => !members.includes(id))!;
  // This also caches the leader.
  await cluster.execute(entryNode, put('large', 'x'.repeat(VALUE_BYTES)));
  const { transport, clock } = cluster.machine(leader);
  slowLink(transport!, clock!, LINK_BYTES_PER_S, [entryNode]);
  for (let i = 0; i < count; i++) void cluster.send(entryNode, get('large'));
  await cluster.scheduler.runFor(50);
  const fromMs = cluster.scheduler.nowMs;
  const writes = Array.from({ length: 10 }, (_, i) => cluster.send(entryNode, put(`small-${i}`, 'v')));
  const outcomes = await cluster.settle(Promise.all(writes), 10_000);
  expect(outcomes.map(({ kind }) => kind)).toEqual(writes.map(() => 'stored'));
  expect(cluster.scheduler.nowMs - fromMs).toBeLessThan(500);
});
