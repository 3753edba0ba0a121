/** Nodes with host names start at IP addresses that DNS does not have yet, as pods do. The records never catch up. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { type LocalNode, until } from './support/local-cluster.ts';
import { freePorts } from './support/ports.ts';
import { clusterForTest } from './support/test-cluster.ts';

const READY_MS = 90_000;

it('connects restarted and new nodes, with TLS, while their DNS records are old or missing', async () => {
  const records = mkdtempSync(join(tmpdir(), 'quorate-dns-'));
  onTestFinished(() => rmSync(records, { recursive: true }));
  const ports = await freePorts(8);
  const addressesOf = (i: number, ip: string) => ({
    http: `127.0.0.1:${ports[4 + i]}`,
    peer: `${ip}:${ports[i]}`,
    advertisedPeer: `n${i + 1}.test:${ports[i]}`,
  });
  // Connections on loopback come from 127.0.0.1, so that must be the new address.
  const [oldIp, newIp] = ['127.0.0.2', '127.0.0.1'];
  for (const id of ['n1', 'n2', 'n3']) writeFileSync(join(records, `${id}.test`), oldIp);
  const resolver = join(import.meta.dirname, 'helm/cluster-dns.cjs');
  const cluster = await clusterForTest({
    secure: true,
    addresses: async (ids) => ids.map((_, i) => addressesOf(i, oldIp)),
    launch: () => ({ environment: { DNS_RECORDS: records, NODE_OPTIONS: `--require ${resolver}` } }),
  });
  const stopAndMove = async (node: LocalNode) => {
    await cluster.kill(node);
    writeFileSync(node.configFile, readFileSync(node.configFile, 'utf8').replace(oldIp, newIp));
  };
  const expectConnected = async (node: LocalNode) => {
    await cluster.whenReady(node, READY_MS);
    await until(`${node.id} to hear from all its peers`, READY_MS, async () => {
      const metrics = String((await rawRequest(node.http, '/metrics')).body);
      return metrics.match(/^quorate_peer_up\{.*\} 1$/gm)?.length === cluster.nodes.length - 1;
    });
    expect((await rawRequest(node.http, `/v1/kv/${node.id}`, { method: 'PUT', body: 'v' })).status).toBe(201);
  };

  await stopAndMove(cluster.node('n3'));
  const silent = createServer((socket) => socket.on('error', () => {}).resume()).listen(ports[2], oldIp);
  onTestFinished(() => void silent.close());
  await expectConnected(cluster.node('n3'));

  // From here on, neither of n2 and n3 can resolve the other.
  await stopAndMove(cluster.node('n2'));
  rmSync(join(records, 'n2.test'));
  await expectConnected(cluster.node('n2'));

  await expectConnected(cluster.joinAt('n4', addressesOf(3, newIp), [`n1.test:${ports[0]}`]));
});
