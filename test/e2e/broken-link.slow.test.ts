/** The link between two real nodes drops everything. The simulated test of the same name bounds the latency. */
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { bothWays } from '../../src/kv/chaos/network/links.ts';
import { ProxyLinks } from '../../src/kv/chaos/network/proxy-links.ts';
import { SeededRandom } from '../../src/seeded-random.ts';
import { runCli } from '../kv/cli/run-cli.ts';
import { startPlainLoad } from './support/plain-load.ts';
import { freePorts } from './support/ports.ts';
import { clusterForTest } from './support/test-cluster.ts';

/** Longer than a request's timeout, and than it takes the nodes to close the connection. */
const CUT_MS = 12_000;

it.each([
  ['both ways', bothWays(['n1'], ['n2'])],
  ['one way', [{ from: 'n1', to: 'n2' }]],
])('fails no request when a link is cut %s, and reports the link', async (_, directions) => {
  const ports = await freePorts(9);
  const hosts = [0, 1, 2].map((i) => ({ proxyPort: ports[i]!, peerPort: ports[3 + i]! }));
  const links = await ProxyLinks.open(hosts, new SeededRandom(1));
  onTestFinished(() => links.close());
  const at = (i: number) => `127.0.0.1:${ports[i]}`;
  for (const i of hosts.keys()) links.attach(`n${i + 1}`, i);
  const cluster = await clusterForTest({
    shards: 3,
    redis: true,
    addresses: async (ids) => ids.map((_, i) => ({ advertisedPeer: at(i), peer: at(3 + i), http: at(6 + i) })),
  });
  const load = await startPlainLoad(['n1', 'n2'].map((id) => cluster.node(id)));
  await links.set(directions, { cut: true });
  await sleep(CUT_MS);
  const quorate = (...args: string[]) => runCli([...args, '--endpoints', cluster.node('n3').http]);
  const out = expect.stringContaining('the link is broken between n1 and n2\ntolerates the failure of 0 nodes');
  await expect.poll(() => quorate('status', '--strict'), { timeout: 30_000 }).toMatchObject({ exit: 1, out });
  expect((await quorate('nodes', 'ok-to-stop', 'n3')).exit).toBe(1);
  await links.heal();
  await cluster.whenHealthy();
  const { failures } = await load.stop();
  expect(failures).toEqual([]);
});
