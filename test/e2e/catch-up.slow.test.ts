/** A node that was down catches up over a slow link while clients keep writing. */
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import type { QuorateClient } from '../../src/kv/client/index.ts';
import { runCli } from '../kv/cli/run-cli.ts';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.ts';
import { noise } from './support/noise.ts';
import { freePorts } from './support/ports.ts';
import { SlowLink } from './support/slow-link.ts';

const MIB = 1024 * 1024;
const VALUE_BYTES = 64 * 1024;
/** 16 MiB take 4 s to send, in which clients write 32 times the log limit. */
const KEYS = 256;
const LINK_BYTES_PER_S = 4 * MIB;
const WRITE_BYTES_PER_S = MIB;

let link: SlowLink | undefined;
let cluster: LocalCluster;
let client: QuorateClient;
beforeAll(async () => {
  cluster = await LocalCluster.start({
    shards: 1,
    config: { memory: '256MiB', raft: { snapshot_log_bytes: '128KiB' } },
    addresses: async (ids) => {
      const ports = await freePorts(7);
      await link?.close();
      link = await SlowLink.open(ports[6]!, ports[5]!);
      const at = (i: number): string => `127.0.0.1:${ports[i]}`;
      return ids.map((id, i) => ({ http: at(i), peer: at(3 + i), advertisedPeer: at(id === 'n3' ? 6 : 3 + i) }));
    },
  });
  client = cluster.connect({ endpoints: cluster.endpoints.slice(0, 2), timeoutMs: 30_000 });
});
afterAll(async () => {
  await cluster.close();
  await link?.close();
});

async function metric(node: LocalNode, name: string, label: string): Promise<number> {
  const lines = String((await rawRequest(node.http, '/metrics')).body).split('\n');
  return Number(lines.find((line) => line.startsWith(`${name}{`) && line.includes(label))?.split(' ')[1]);
}

it('needs one snapshot, and loses no write', async () => {
  const [n1, n3] = [cluster.node('n1'), cluster.node('n3')];
  const applied = (node: LocalNode): Promise<number> => metric(node, 'quorate_raft_applied_index', '"s1"');
  let writes = 0;
  const write = async (): Promise<void> => {
    await client.put(`k${writes % KEYS}`, noise(writes, VALUE_BYTES));
    writes++;
  };
  await cluster.kill(n3, 'SIGTERM');
  while (writes < KEYS) await write();

  link!.bytesPerS = LINK_BYTES_PER_S;
  let isWriting = true;
  const writing = (async () => {
    while (isWriting) await Promise.all([write(), sleep((1000 * VALUE_BYTES) / WRITE_BYTES_PER_S)]);
  })();
  cluster.startNode(n3);
  try {
    await until('n3 to catch up', 40_000, async () => (await applied(n1)) <= (await applied(n3)));
  } finally {
    isWriting = false;
    await writing;
  }
  expect(await metric(n3, 'quorate_raft_snapshots_total', '"installed"')).toBe(1);

  link!.bytesPerS = Number.POSITIVE_INFINITY;
  expect(await runCli(['verify', '--watch', '--endpoints', cluster.endpoints.join(',')])).toMatchObject({ exit: 0 });
  for (let i = writes - KEYS; i < writes; i++)
    expect(noise(i, VALUE_BYTES).equals((await client.get(`k${i % KEYS}`))!.value), `write ${i}`).toBe(true);
});

it("shows a transfer's bytes and ETA through any node, until it ends", async () => {
  const n3 = cluster.node('n3');
  await cluster.kill(n3, 'SIGTERM');
  for (let i = 0; i < KEYS; i++) await client.put(`k${i}`, noise(i, VALUE_BYTES));
  // A leader keeps its log for a while after a follower's last response, and would need no snapshot.
  const leader = await cluster.leaderOf('s1');
  await until(
    'a short log',
    60_000,
    async () => (await metric(leader, 'quorate_raft_retained_bytes', '"s1"')) === 0,
    500,
  );
  link!.bytesPerS = MIB / 4;
  cluster.startNode(n3);
  for (const endpoint of cluster.endpoints.slice(0, 2)) {
    const through = cluster.connect({ endpoints: [endpoint] });
    const moving = async () =>
      (await through.admin.cluster()).snapshot_transfers?.find(({ group, eta_ms }) => group === 's1' && eta_ms);
    const transfer = await until('a transfer with an ETA', 90_000, moving, 250);
    expect(transfer).toMatchObject({ from: leader.id, to: 'n3' });
    expect(transfer.bytes).toBeGreaterThan(0);
    expect(transfer.total_bytes).toBeGreaterThan(Math.max(transfer.bytes, (KEYS * VALUE_BYTES) / 2));
  }
  const gauge = (name: string) => metric(leader, `quorate_raft_snapshot_${name}`, 'group="s1",peer="n3"');
  for (const name of ['sent_bytes', 'size_bytes', 'eta_seconds'])
    await until(name, 30_000, async () => (await gauge(name)) > 0, 250);
  expect((await runCli(['status', '--endpoints', leader.http])).out).toMatch(/is sending s1 to n3: .*B of .* MiB/);

  link!.bytesPerS = Number.POSITIVE_INFINITY;
  await until('the end of the transfer', 60_000, async () => (await gauge('size_bytes')) === 0, 250);
  expect((await client.admin.cluster()).snapshot_transfers).toBeUndefined();
});
