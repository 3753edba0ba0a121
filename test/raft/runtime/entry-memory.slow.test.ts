/** Tests the memory retained by log entries, with the real transport and log. */
import { join } from 'node:path';
import { beforeEach, expect, it, vi } from 'vitest';
import { systemClock, systemRandom } from '../../../src/kv/node/system-ports.ts';
import {
  type GroupId,
  index,
  type Member,
  openLogStorage,
  openTcpTransport,
  type Replica,
  ReplicaHost,
} from '../../../src/raft/index.ts';
import { collectGarbage } from '../../support/collect-garbage.ts';
import { SimEngines } from '../../support/engine/sim-engine.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { ChainMachine } from './chain-machine.ts';
import { SETTINGS } from './world.ts';

const BUSY = { timeout: 60_000, interval: 20 };

let directory = '';
beforeEach(() => {
  directory = temporaryDirectory();
});

async function open(self: string, engines = new SimEngines()) {
  const transport = await openTcpTransport({
    self,
    listen: { host: '127.0.0.1', port: 0 },
    incarnation: self,
    clusterId: () => 'c',
    clock: systemClock,
    random: systemRandom,
  });
  const log = await openLogStorage({ directory: join(directory, self) });
  const host = await ReplicaHost.open({
    clock: systemClock,
    random: systemRandom,
    log,
    transport,
    engines,
    settings: { ...SETTINGS, snapshotLogBytes: 100_000 },
    newMachine: () => new ChainMachine({}),
    changed: () => undefined,
    fatal: (error) => {
      throw error;
    },
    event: () => undefined,
  });
  const close = async (): Promise<void> => {
    await host.close();
    await transport.close();
    await log.close();
  };
  return { transport, host, close };
}

const put = (replica: Replica, data: Buffer): Promise<void> =>
  new Promise((resolve, reject) => {
    const unknown = (): void => reject(new Error('unknown outcome'));
    replica.propose(data, { applied: () => resolve(), rejected: reject, unknown });
  });

const leads = (host: ReplicaHost, group: GroupId): Promise<unknown> =>
  vi.waitFor(() => expect(host.get(group)!.isReadyLeader).toBe(true), BUSY);

it('does not let an idle group retain shared buffers', async () => {
  const [one, other] = [await open('a'), await open('b')];
  const nodes = [one, other].map(
    ({ transport }) => [transport.self, { address: `127.0.0.1:${transport.address.port}`, incarnation: null }] as const,
  );
  for (const { transport } of [one, other]) transport.setPeers(new Map(nodes));
  const members: Member[] = [
    { id: 1, node: 'a' },
    { id: 2, node: 'b' },
  ];
  const [busy, quiet] = [1, 2];
  for (const group of [busy, quiet]) {
    await one.host.create(group, 1, members, true);
    await other.host.create(group, 2, members, false);
    await leads(one.host, group);
  }
  const rounds = 300;
  for (let round = 0; round < rounds; round++) {
    const beside = Array.from({ length: 16 }, () => put(one.host.get(busy)!, Buffer.alloc(1_000)));
    // A request body is a view of a larger read buffer.
    const read = Buffer.allocUnsafeSlow(16_000);
    await Promise.all([...beside, put(one.host.get(quiet)!, read.subarray(0, 100))]);
  }
  for (const { host } of [one, other]) {
    const replica = host.get(quiet)!;
    await vi.waitFor(() => expect(replica.lastIndex).toBeGreaterThan(rounds), BUSY);
    const entries = replica.entriesFrom(index(replica.lastIndex - rounds + 1), Number.POSITIVE_INFINITY);
    const buffers = new Set(entries.map(({ data }) => data.buffer));
    expect(entries).toHaveLength(rounds);
    expect([...buffers].reduce((sum, { byteLength }) => sum + byteLength, 0)).toBeLessThan(4 * rounds * 100);
  }
  await one.close();
  await other.close();
});

it('frees recovered entries after compaction', async () => {
  const engines = new SimEngines();
  const before = await open('a', engines);
  await before.host.create(1, 1, [{ id: 1, node: 'a' }], true);
  await leads(before.host, 1);
  for (let i = 0; i < 5; i++) await put(before.host.get(1)!, Buffer.alloc(10_000));
  await before.close();

  const { host, close } = await open('a', engines);
  const replica = host.get(1)!;
  const recovered = new WeakRef(replica.entriesFrom(index(3), 1)[0]!.data.buffer);
  await leads(host, 1);
  while (replica.termAt(index(5)) !== null) await put(replica, Buffer.alloc(10_000));
  await vi.waitFor(() => {
    collectGarbage();
    expect(recovered.deref()).toBeUndefined();
  }, BUSY);
  await close();
});
