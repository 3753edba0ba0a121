/** A replica that is too corrupt to open must still be visible to operators. */
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, it } from 'vitest';
import { startTelemetry } from '../../../src/kv/telemetry/telemetry.js';
import { SimCluster, unwrap } from '../../support/sim-cluster.js';

async function restartWithCorruptReplica() {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  await cluster.put('n1', 'k', 'v');
  cluster.kill('n3');
  const { engines } = cluster.machine('n3');
  engines.damage((await engines.list()).find((name) => name.startsWith('g1-'))!, 'a table fails its checksum');
  // Without a majority, the replica is not rebuilt.
  cluster.kill('n2');
  await cluster.start('n3');
  await cluster.scheduler.runFor(3_000);
  return cluster;
}

it('appears in the cluster status as damaged, not down', async () => {
  const cluster = await restartWithCorruptReplica();
  for (const id of ['n1', 'n3']) {
    const { shards } = unwrap(await cluster.settle(cluster.node(id).admin.cluster({}, 5_000)));
    const members = shards.map(({ members }) => members.find(({ node }) => node === 'n3'));
    expect(members).toMatchObject([{ state: 'damaged', applied: null, lag: null }, { state: 'ok' }]);
  }
});

it('appears in the metrics as damaged', async () => {
  const cluster = await restartWithCorruptReplica();
  const telemetry = startTelemetry('n3');
  telemetry.observe(cluster.node('n3'), cluster.machine('n3').log!);
  const server = createServer(telemetry.prometheus).listen(0, '127.0.0.1');
  try {
    await new Promise((resolve) => server.once('listening', resolve));
    const text = await (await fetch(`http://127.0.0.1:${(server.address() as AddressInfo).port}/metrics`)).text();
    const damaged = [...text.matchAll(/^quorate_raft_damaged\{.*group="(\w+)".*\} (\d)$/gm)].map(
      (m) => `${m[1]} ${m[2]}`,
    );
    expect(damaged.sort()).toEqual(['controller 0', 's1 1', 's2 0']);
  } finally {
    server.close();
    await telemetry.close();
  }
});
