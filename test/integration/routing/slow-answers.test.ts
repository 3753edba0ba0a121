/** A line on which large values come back: what else is answered on it. */
import { expect, it } from 'vitest';
import { get, put, SimCluster } from '../../support/sim-cluster.js';
import { slowLink } from '../../support/slow-link.js';

const VALUE_BYTES = 1_000_000;
/** 100 Mbit/s. */
const LINE_BYTES_S = 12_500_000;

it.each([40, 100])(
  'F44: writes are answered in time while %i large values are on their way to the same node',
  async (count) => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, replicas: 2 });
    const leader = cluster.leaderOf(1)!;
    const members = cluster.node('n1').maps.membersOf(1);
    const asked = ['n1', 'n2', 'n3'].find((id) => !members.includes(id))!;
    // It knows the leader from then on.
    await cluster.execute(asked, put('large', 'x'.repeat(VALUE_BYTES)));
    const { transport, clock } = cluster.machine(leader);
    slowLink(transport!, clock!, LINE_BYTES_S, [asked]);
    for (let i = 0; i < count; i++) void cluster.send(asked, get('large'));
    await cluster.scheduler.runFor(50);
    const fromMs = cluster.scheduler.nowMs;
    const writes = Array.from({ length: 10 }, (_, i) => cluster.send(asked, put(`small-${i}`, 'v')));
    const outcomes = await cluster.settle(Promise.all(writes), 10_000);
    expect(outcomes.map(({ kind }) => kind)).toEqual(writes.map(() => 'stored'));
    expect(cluster.scheduler.nowMs - fromMs).toBeLessThan(500);
  },
);
