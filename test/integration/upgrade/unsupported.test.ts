/** Entries and states that this build cannot interpret stop the replica, and proposals cannot introduce them. */
import { crc32c } from 'node:zlib';
import { describe, expect, it, vi } from 'vitest';
import { propose } from '../../../src/kv/cluster/rpc/waiting.ts';
import { encodeCommand } from '../../../src/kv/storage/store/index.ts';
import { errorOf, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { TEST_LEVEL } from '../../support/test-level.ts';

const controllerEntry = (fields: object) => Buffer.from(`\x01${JSON.stringify({ timestampMs: 1, ...fields })}`);

async function expectUnsupported(cluster: SimCluster, id: string, group: number, cause: string): Promise<void> {
  const { host, admin } = cluster.node(id);
  await cluster.until(() => host.failed(group) !== undefined, 'the replica to stop');
  expect(host.failed(group)!.unsupported).toBe(true);
  expect(admin.readiness().checks).toContainEqual({
    name: group === 0 ? 'controller' : `s${group}`,
    ok: false,
    detail: expect.stringContaining(`this build does not support ${cause}`),
  });
  expect(cluster.errors.join()).not.toMatch(/is damaged|fatal/);
}

describe.each([
  ['an unknown shard command', 1, Buffer.from('01fe0000000000000000', 'hex')],
  ['an unsupported shard level', 1, encodeCommand({ kind: 'set_level', level: TEST_LEVEL }, 0)],
  ['an unknown controller command', 0, controllerEntry({ command: { kind: 'of_the_future' } })],
  ['an unsupported controller level', 0, controllerEntry({ command: { kind: 'activate_level', level: TEST_LEVEL } })],
])('%s', (_, group, data) => {
  it('is kept out of the log, and stops a replica that receives it from a newer build', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    await cluster.put('n1', 'k', 'v');
    const leader = cluster.replica(cluster.leaderOf(group)!, group);
    const { lastIndex } = leader;
    expect(await cluster.settle(propose(leader, data))).toMatchObject({ result: { kind: 'malformed' } });
    expect(leader.lastIndex).toBe(lastIndex);

    const older = ['n2', 'n3'].find((id) => id !== cluster.leaderOf(group))!;
    await cluster.until(() => cluster.nodes.every(({ host }) => host.get(group)!.applied === lastIndex), 'followers');
    vi.spyOn(leader.machine, 'screen').mockReturnValueOnce(null);
    for (const id of cluster.machines.keys()) {
      if (id === older) continue;
      const { machine } = cluster.replica(id, group);
      if (machine.prepare !== undefined) vi.spyOn(machine, 'prepare').mockReturnValueOnce(null);
      vi.spyOn(machine, 'apply').mockReturnValueOnce({ kind: 'ok' });
    }
    await cluster.settle(propose(leader, data));
    await expectUnsupported(cluster, older, group, `log entry ${lastIndex + 1}`);
    expect(cluster.replica(older, group).applied).toBe(lastIndex);
    expect(await cluster.put(older, 'k', 'w')).toMatchObject({ kind: 'stored' });

    cluster.kill(older);
    await cluster.start(older);
    await expectUnsupported(cluster, older, group, `log entry ${lastIndex + 1}`);
  });
});

it('fails only the request if a write encodes to bytes that do not decode', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  for (const id of cluster.machines.keys()) {
    expect(errorOf(await cluster.put(id, 'k', 'v', { ttlMs: 0.5 })).detail).toContain('ttl');
  }
  expect(await cluster.put('n1', 'k', 'v')).toMatchObject({ kind: 'stored' });
  expect(cluster.errors).toEqual([]);
});

it('does not start or rebuild a replica whose state has a newer level', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  await cluster.put('n1', 'k', 'v');
  await cluster.value('n3', 'k');
  const replica = cluster.replica('n3', 1);
  await cluster.settle(replica.settled());
  const key = Buffer.of(0x01);
  const meta = Buffer.from(replica.engine.get(key)!);
  meta[6] = TEST_LEVEL;
  meta.writeUInt32LE(crc32c(meta.subarray(5)), 1);
  await cluster.settle(replica.engine.write([{ key, value: meta }]));
  cluster.kill('n3');
  await cluster.start('n3');
  const untilMs = cluster.scheduler.nowMs + 30_000;
  await cluster.until(() => cluster.scheduler.nowMs > untilMs, 'any rebuild to happen');

  await expectUnsupported(cluster, 'n3', 1, `feature level ${TEST_LEVEL}`);
  const { shards } = unwrap(await cluster.settle(cluster.node('n1').admin.cluster({}, 5_000)));
  expect(shards[0]!.members.find(({ node }) => node === 'n3')!.state).toBe('unsupported');
});
