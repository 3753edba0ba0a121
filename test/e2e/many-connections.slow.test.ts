/** Opens more client connections than a node has file descriptors. */
import { connect, type Socket } from 'node:net';
import { afterAll, expect, it } from 'vitest';
import { LocalCluster } from './support/local-cluster.js';
import { until } from './support/until.js';

let cluster: LocalCluster | null = null;
const sockets: Socket[] = [];
afterAll(async () => {
  for (const socket of sockets) socket.destroy();
  await cluster?.close();
});

it('closes excess client connections instead of running out of descriptors', {
  timeout: 120_000,
}, async () => {
  cluster = await LocalCluster.start({
    nodes: 3,
    shards: 2,
    launch: (id) => (id === 'n3' ? { prefix: ['sh', '-c', 'ulimit -n 256; exec "$@"', 'sh'] } : {}),
  });
  const { hostname, port } = new URL(cluster.node('n3').http);
  let ended = 0;
  for (let i = 0; i < 400; i++) {
    const socket = connect(Number(port), hostname);
    socket.on('error', () => {});
    socket.on('close', () => ended++);
    sockets.push(socket);
  }
  await until('excess connections to be closed', 20_000, async () => ended > 100);
  // These writes force each replica to open new files.
  for (let i = 0; i < 30; i++) {
    const body = Buffer.alloc(1_000_000, i);
    expect((await fetch(`${cluster.nodes[0]!.http}/v1/kv/k${i}`, { method: 'PUT', body })).status).toBe(201);
  }
  expect(cluster.running.map(({ id }) => id)).toEqual(['n1', 'n2', 'n3']);
});
