/** `quorate status` and `quorate map`. */
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { json, runAgainst } from '../fake-node.js';
import { runCli } from '../run-cli.js';
import { CLUSTER } from './cluster-view.js';

describe('status', () => {
  test('shows health, shards and nodes', async () => {
    const { exit, rows, out } = await runAgainst(() => json(200, CLUSTER), ['status']);
    expect(exit).toBe(1);
    expect(rows.slice(0, 2)).toEqual([
      ['shard s2 runs without n2'],
      ['cluster c0ffee', 'epoch 4', 'controller n1 (term 1, members n1, n2)'],
    ]);
    expect(rows).toContainEqual(['SHARD', 'STATE', 'SLOTS', 'LEADER', 'TERM', 'KEYS', 'BYTES', 'n1', 'n2']);
    expect(rows).toContainEqual(['s1', 'ok', '8192', 'n1', '2', '10', '2.0 KiB', 'leader 120', 'follower 117 (-3)']);
    expect(out).toMatch(/^s2 +no_leader +8192 +none +- +- +- +down$/m);
    expect(rows).toContainEqual([
      'n2',
      'down',
      '2',
      '0',
      '127.0.0.1:7002',
      '127.0.0.1:7102',
      '-',
      '2026-11-20T10:00:00Z',
    ]);
    expect(out).not.toContain('\u001b');
  });

  test.each(['table', 'json'])('exits with 1 only if a shard cannot serve (%s)', async (format) => {
    const statusWith = (state: string) =>
      runAgainst(() => json(200, { ...CLUSTER, shards: [{ ...CLUSTER.shards[1], state }] }), ['status', '-o', format]);
    expect(await statusWith('no_leader')).toMatchObject({ exit: 1, err: expect.stringContaining('s2 cannot serve') });
    for (const state of ['degraded', 'creating']) expect(await statusWith(state)).toMatchObject({ exit: 0, err: '' });
  });

  test('exits with 1 if a shard rejects writes for lack of disk space', async () => {
    const result = await runAgainst(() => json(200, { ...CLUSTER, shards: [], full_shards: ['s1'] }), ['status']);
    expect(result).toMatchObject({ exit: 1, err: expect.stringContaining('s1 cannot store more data') });
  });

  test.each([
    ['a shard has no leader', {}, 's2 cannot serve'],
    ['a shard is full', { shards: [], full_shards: ['s1'] }, 's1 cannot store more data'],
  ])('names a degraded node even if %s', async (_, changes, outage) => {
    const problems = [{ cause: 'disk_stalled', detail: 'disk stalled' }];
    const nodes = [{ ...CLUSTER.nodes[0], state: 'degraded', problems }];
    const { exit, err } = await runAgainst(() => json(200, { ...CLUSTER, ...changes, nodes }), ['status']);
    expect(exit).toBe(1);
    expect(err).toContain(outage);
    expect(err).toContain('n1 is degraded: disk stalled');
  });

  test('groups missing replicas by cause', async () => {
    const lost = (group: string, reason: string, state = 'blocked') => ({
      group,
      node: 'n2',
      since: '2026-11-20T10:00:00Z',
      state,
      reason,
    });
    const view = {
      ...CLUSTER,
      missing_replicas: [
        lost('controller', 'it is being rebuilt on n4', 'rebuilding'),
        lost('s1', 'rebuild_after is off'),
        lost('s2', 'rebuild_after is off'),
      ],
    };
    const { exit, rows } = await runAgainst(() => json(200, view), ['status']);
    expect(exit).toBe(1);
    expect(rows.slice(0, 4)).toEqual([
      ['shard s2 runs without n2'],
      ['missing replica of controller: n2 down since 2026-11-20T10:00:00Z; it is being rebuilt on n4'],
      ['missing replica of s1, s2: n2 down since 2026-11-20T10:00:00Z; rebuild_after is off'],
      ['cluster c0ffee', 'epoch 4', 'controller n1 (term 1, members n1, n2)'],
    ]);
  });

  test('fails with --strict if a node is down', async () => {
    const view = {
      ...CLUSTER,
      shards: CLUSTER.shards.map((shard) => ({ ...shard, state: 'degraded' })),
      nodes: CLUSTER.nodes.map((node, i) => ({ ...node, state: i === 0 ? 'down' : 'healthy' })),
    };
    const exitOf = async (...args: string[]) => (await runAgainst(() => json(200, view), args)).exit;
    expect([await exitOf('status'), await exitOf('status', '--strict')]).toEqual([0, 1]);
  });

  test('does not color a pipe, even with FORCE_COLOR or CI', { tags: 'slow' }, async () => {
    const { out } = await runAgainst(
      () => json(200, CLUSTER),
      ['status'],
      (args) => runCli(args, { env: { FORCE_COLOR: '1', CI: 'true' } }),
    );
    expect(out).toContain('SHARD');
    expect(out).not.toContain('\u001b');
  });

  test('prints the response as JSON and YAML', async () => {
    const inJson = await runAgainst(() => json(200, CLUSTER), ['status', '-o', 'json']);
    expect(JSON.parse(inJson.out)).toEqual(CLUSTER);
    const inYaml = await runAgainst(() => json(200, CLUSTER), ['status', '-o', 'yaml']);
    expect(parse(inYaml.out)).toEqual(CLUSTER);
  });
});

test('map shows an earlier epoch', async () => {
  const map = {
    cluster_id: 'c0ffee',
    epoch: 2,
    shards: [{ id: 's1', slots: '0-99,200', members: ['n1', 'n2'] }],
    nodes: [{ id: 'n1', http: 'h:1', peer: 'h:2', labels: {} }],
  };
  const { rows, requests } = await runAgainst(() => json(200, map), ['map', '--epoch', '2']);
  expect(requests[0]?.target).toBe('/v1/cluster/map?epoch=2');
  expect(rows).toContainEqual(['SHARD', 'COUNT', 'MEMBERS', 'SLOTS']);
  expect(rows).toContainEqual(['s1', '101', 'n1,n2', '0-99,200']);
});
