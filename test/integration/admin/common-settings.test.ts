/** The status names the settings that should be equal on all nodes and are not. */
import { expect, it } from 'vitest';
import { authSettings } from '../../support/sim-auth.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

it('names each differing setting at every node, until the nodes agree again', async () => {
  const cluster = new SimCluster({ nodes: 3, shards: 1 });
  const digests: Record<string, string> = { n1: 'digest-a', n2: 'digest-b', n3: 'digest-a' };
  for (const [id, machine] of cluster.machines) {
    machine.commonSettings = { 'limits.value_bytes': id === 'n3' ? '4096' : '1024', 'watch.retention_ms': '1000' };
    machine.auth = { ...authSettings(10_000), fingerprints: () => ({ 'auth.root_token_file': digests[id]! }) };
    await cluster.start(id);
  }
  await cluster.untilHealthy();
  const differencesAt = async (id: string) => {
    await cluster.scheduler.runFor(1_500);
    const { findings } = unwrap(await cluster.settle(cluster.node(id).admin.cluster({}, 5_000)));
    return findings.flatMap(({ code, message }) => (code === 'settings_differ' ? message : []));
  };
  const valueBytes = 'limits.value_bytes should be equal on all nodes, but is 1024 on n1, n2, and 4096 on n3';
  const tokens =
    'auth.root_token_file should be equal on all nodes, but is one set of tokens on n1, n3, and another on n2';
  for (const id of ['n1', 'n2', 'n3']) expect(await differencesAt(id)).toEqual([valueBytes, tokens]);

  digests['n2'] = 'digest-a';
  expect(await differencesAt('n1')).toEqual([valueBytes]);
  cluster.kill('n3');
  cluster.machine('n3').commonSettings = cluster.machine('n1').commonSettings;
  await cluster.start('n3');
  expect(await differencesAt('n1')).toEqual([]);
});
