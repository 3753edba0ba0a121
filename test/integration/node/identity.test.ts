import { mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { hasLog, openIdentity, saveIdentity, savePeers } from '../../../src/kv/node/identity.js';
import { loadNodeConfig, startNode } from '../../../src/kv/node/index.js';
import type { PeerAddress } from '../../../src/raft/index.js';
import { SimCluster } from '../../support/sim-cluster.js';

const CONTROLLER = 0;

describe('node.json', () => {
  let directory: string;
  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), 'quorate-identity-'));
  });
  afterEach(() => rmSync(directory, { recursive: true }));

  it('keeps the identity from the first start', () => {
    const data = join(directory, 'not', 'there', 'yet');
    const first = openIdentity(data, 'n1');
    expect(first).toEqual({
      id: 'n1',
      incarnation: expect.stringMatching(/^[0-9a-f]{32}$/),
      clusterId: null,
      peers: new Map(),
    });
    expect(openIdentity(data, 'n1')).toEqual(first);
    saveIdentity(data, { ...first, clusterId: 'c' });
    expect(openIdentity(data, 'n1')).toEqual({ ...first, clusterId: 'c' });
    expect(openIdentity(join(directory, 'other'), 'n1').incarnation).not.toBe(first.incarnation);
  });

  it('stores peers and is rewritten only when they change', () => {
    const file = join(directory, 'node.json');
    const first = { ...openIdentity(directory, 'n4'), clusterId: 'c' };
    const [n1, n2] = [
      { address: 'h1:7101', incarnation: 'a1' },
      { address: 'h2:7101', incarnation: null },
    ];
    const peers = new Map<string, PeerAddress>([
      ['n2', n2],
      ['n1', n1],
    ]);
    const joined = savePeers(directory, first, peers);
    expect(joined).toEqual({ ...first, peers });
    expect(openIdentity(directory, 'n4')).toEqual(joined);
    // Every write replaces the inode.
    const { ino } = statSync(file);
    expect(savePeers(directory, joined, new Map([...peers].reverse()))).toBe(joined);
    expect(statSync(file).ino).toBe(ino);

    const moved = savePeers(directory, joined, new Map([...peers, ['n2', { ...n2, address: 'h9:7101' }]]));
    expect(openIdentity(directory, 'n4').peers.get('n2')).toEqual({ address: 'h9:7101', incarnation: null });
    const shown = savePeers(directory, moved, new Map([...moved.peers, ['n2', { ...n2, incarnation: 'b2' }]]));
    expect(openIdentity(directory, 'n4').peers.get('n2')).toEqual({ address: 'h2:7101', incarnation: 'b2' });
    const fewer = savePeers(directory, shown, new Map([['n1', n1]]));
    expect(openIdentity(directory, 'n4').peers).toEqual(new Map([['n1', n1]]));
    savePeers(directory, fewer, new Map());
    expect(openIdentity(directory, 'n4').peers).toEqual(new Map());
  });

  it('loads without incarnations', () => {
    const incarnation = '0123456789abcdef0123456789abcdef';
    const peers = '"peers":{"n2":"h2:7101"}';
    writeFileSync(
      join(directory, 'node.json'),
      `{"format":1,"id":"n1","incarnation":"${incarnation}","cluster_id":"c",${peers}}`,
    );
    expect(openIdentity(directory, 'n1').peers).toEqual(new Map([['n2', { address: 'h2:7101', incarnation: null }]]));
  });

  it('loads without peers', () => {
    const incarnation = '0123456789abcdef0123456789abcdef';
    writeFileSync(
      join(directory, 'node.json'),
      `{"format":1,"id":"n1","incarnation":"${incarnation}","cluster_id":"c"}`,
    );
    expect(openIdentity(directory, 'n1')).toEqual({ id: 'n1', incarnation, clusterId: 'c', peers: new Map() });
  });

  it.each([
    ['invalid JSON', '{"format":1,'],
    ['an unknown format', '{"format":2,"id":"n1","incarnation":"00000000000000000000000000000000","cluster_id":null}'],
    ['no incarnation', '{"format":1,"id":"n1","cluster_id":null}'],
    [
      'invalid peers',
      '{"format":1,"id":"n1","incarnation":"00000000000000000000000000000000","cluster_id":null,"peers":{"n2":7}}',
    ],
    [
      'an unknown field',
      '{"format":1,"id":"n1","incarnation":"00000000000000000000000000000000","cluster_id":null,"x":1}',
    ],
  ])('with %s is rejected and left unchanged', (_, text) => {
    const file = join(directory, 'node.json');
    writeFileSync(file, text);
    expect(() => openIdentity(directory, 'n1')).toThrow(`${file} is corrupt or has an unsupported format`);
    expect(readFileSync(file, 'utf8')).toBe(text);
  });

  it('of another node is rejected', () => {
    saveIdentity(directory, { ...openIdentity(directory, 'n1'), clusterId: 'c1' });
    expect(() => openIdentity(directory, 'n2')).toThrow(`${directory} belongs to node n1, not to n2`);
  });

  it('may change its id until a log exists', () => {
    openIdentity(directory, 'n1');
    expect(openIdentity(directory, 'n8').id).toBe('n8');
    mkdirSync(join(directory, 'log'));
    writeFileSync(join(directory, 'log', '00000001.log'), 'x');
    expect(() => openIdentity(directory, 'n1')).toThrow('belongs to node n8');
  });

  it('requires data_dir to be a directory', () => {
    const file = join(directory, 'file');
    writeFileSync(file, 'x');
    expect(() => openIdentity(file, 'n1')).toThrow(`cannot create data_dir ${file}`);
  });

  it('does not count a lock as a log', () => {
    expect(hasLog(join(directory, 'log'))).toBe(false);
    mkdirSync(join(directory, 'log', 'lock'), { recursive: true });
    expect(hasLog(join(directory, 'log'))).toBe(false);
    writeFileSync(join(directory, 'log', '00000001.log'), 'x');
    expect(hasLog(join(directory, 'log'))).toBe(true);
  });
});

describe('the start of a node', () => {
  const startOf = (directory: string, flags: Record<string, string>) => {
    const listen = { 'listen.http': '127.0.0.1:1', 'listen.peer': '127.0.0.1:2' };
    const loaded = loadNodeConfig({ env: {}, flags: { id: 'n7', data_dir: directory, ...listen, ...flags } });
    if (!loaded.ok) throw new Error(loaded.error);
    return startNode(loaded.config);
  };
  const refusal = (directory: string, flags: Record<string, string>): Promise<string> =>
    startOf(directory, flags).then(
      () => 'none',
      (error: Error) => error.message,
    );

  it('is refused in one line where nothing says which cluster it is of', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'quorate-start-'));
    const line = `${directory} holds no cluster, and the configuration has neither bootstrap, to make one, nor join, to become part of one`;
    try {
      expect(await refusal(directory, {})).toBe(line);
      // Whoever names an address, or has peers from before, comes further: to what is no directory of a log.
      writeFileSync(join(directory, 'log'), '');
      expect(await refusal(directory, {})).toBe(line);
      expect(await refusal(directory, { join: '127.0.0.1:3' })).not.toBe(line);
      savePeers(
        directory,
        openIdentity(directory, 'n7'),
        new Map([['n1', { address: '127.0.0.1:3', incarnation: null }]]),
      );
      expect(await refusal(directory, {})).not.toBe(line);
    } finally {
      rmSync(directory, { recursive: true });
    }
  });

  it('is refused in one line where it belongs to a cluster and its log is lost (F25)', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'quorate-start-'));
    try {
      const identity = openIdentity(directory, 'n7');
      saveIdentity(directory, { ...identity, clusterId: 'c0ffee' });
      const nodes = 'n1=127.0.0.1:3,n2=127.0.0.1:4,n3=127.0.0.1:5,n7=127.0.0.1:2';
      const starting = startOf(directory, { 'bootstrap.nodes': nodes });
      await expect(starting).rejects.toThrow(/belongs to cluster c0ffee, but its log is lost: .*n7/);
      expect(hasLog(join(directory, 'log'))).toBe(false);
    } finally {
      rmSync(directory, { recursive: true });
    }
  });
});

describe('a restarted node', () => {
  it('is rejected with a wiped disk, and neither votes nor gets replicas', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    await cluster.put('n1', 'k', 'v');
    cluster.kill('n3');
    cluster.wipe('n3', 'everything');
    const again = await cluster.start('n3');
    await cluster.scheduler.runFor(10_000);
    expect(cluster.errors.join('\n')).toContain('wrong_incarnation');
    expect(again.maps.epoch).toBe(0);
    expect(again.host.groups()).toEqual([CONTROLLER]);
    expect(cluster.replica('n3', CONTROLLER).applied).toBe(0);
    expect(again.admin.readiness().ready).toBe(false);
    // With n2 down too, n1 must not be elected with the wiped node's vote.
    cluster.kill('n2');
    await cluster.scheduler.runFor(10_000);
    expect([0, 1, 2].map((group) => cluster.leaderOf(group))).toEqual([null, null, null]);
    await cluster.start('n2');
    await cluster.until(() => cluster.leaderOf(1) !== null && cluster.leaderOf(2) !== null, 'n1 and n2 to lead');
    expect(await cluster.value('n1', 'k')).toBe('v');
  });

  it('does not start without its log', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    cluster.kill('n2');
    cluster.wipe('n2', 'log and states');
    await expect(cluster.start('n2')).rejects.toThrow(/n2 belongs to cluster [0-9a-f]{32}, but its log is lost/);
  });

  it('neither serves nor votes from an old copy of its disk', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, seed: 26 });
    const groups = [1, 2];
    for (let i = 0; i < 20; i++) await cluster.put('n1', `k${i}`, 'old');
    const old = [...cluster.machines.keys()].find((id) => groups.every((group) => cluster.leaderOf(group) !== id))!;
    const others = [...cluster.machines.keys()].filter((id) => id !== old);
    const { disk, engines } = cluster.machine(old);
    cluster.kill(old);
    const files = disk.list().map((name) => [name, Buffer.from(disk.contents(name))] as const);
    const states = engines.copy();
    await cluster.start(old);
    await cluster.untilHealthy();
    for (let i = 0; i < 20; i++) await cluster.put(others[0]!, `k${i}`, 'new');
    // The node acknowledges these writes and then loses them.
    const last = (id: string, group: number): number => cluster.replica(id, group).commit;
    await cluster.until(() => groups.every((group) => last(old, group) === last(others[0]!, group)), 'the writes to replicate');
    cluster.kill(old);
    cluster.wipe(old, 'log and states');
    for (const [name, bytes] of files) cluster.machine(old).disk.put(name, bytes);
    cluster.machine(old).engines.restore(states);
    await cluster.start(old);
    const { host } = cluster.node(old);
    const lost = (group: number): boolean => host.damaged(group)?.reason.includes('the log lost entries') === true;
    await cluster.until(() => groups.every(lost), 'the loss to be detected');
    expect(await cluster.value(old, 'k1')).toBe('new');
    // With another node down, the third must not be elected with this node's vote.
    cluster.kill(others[1]!);
    await cluster.scheduler.runFor(10_000);
    expect(groups.map((group) => cluster.leaderOf(group))).toEqual([null, null]);
    await cluster.start(others[1]!);
    await cluster.until(() => groups.every((group) => cluster.leaderOf(group) !== null), 'the others to lead again');
    for (let i = 0; i < 20; i++) expect(await cluster.value(others[0]!, `k${i}`)).toBe('new');
  });

  it('is rejected by another cluster', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    cluster.kill('n3');
    cluster.machine('n3').clusterId = 'f'.repeat(32);
    const again = await cluster.start('n3');
    await cluster.scheduler.runFor(5_000);
    expect(cluster.errors.join('\n')).toContain('wrong_cluster');
    expect(again.admin.readiness().ready).toBe(false);
    expect(
      cluster
        .replica('n1', 1)
        .status()
        .progress.filter(({ recentActive }) => recentActive).length,
    ).toBeLessThan(3);
  });

  it('that belongs to a cluster cannot bootstrap a new one', async () => {
    const cluster = new SimCluster({ nodes: 3, shards: 1 });
    cluster.machine('n3').clusterId = 'f'.repeat(32);
    for (const id of ['n1', 'n2']) await cluster.start(id);
    await expect(cluster.start('n3')).rejects.toThrow('its log is lost');
    await cluster.scheduler.runFor(10_000);
    expect(cluster.nodes.map((node) => node.maps.epoch)).toEqual([0, 0]);
  });
});
