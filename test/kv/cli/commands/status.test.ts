/** `quorate status` and `quorate map`. */
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { type FindingCode, findingOf } from '../../../../src/kv/api/admin/findings.ts';
import { json, problem, runAgainst } from '../fake-node.ts';
import { runCli } from '../run-cli.ts';
import { CLUSTER, member } from './cluster-view.ts';

describe('status', () => {
  test('does not refer to itself when the node cannot report', async () => {
    const { err } = await runAgainst(() => problem(503, 'unavailable', 'no shard map'), ['status', '--timeout=200ms']);
    expect(err).toMatch(/no shard map.*; check that the other nodes are running, and read their logs\n$/);
  });

  test('shows health, shards and nodes', async () => {
    const { exit, rows, out } = await runAgainst(() => json(200, CLUSTER), ['status']);
    expect(exit).toBe(1);
    expect(rows.slice(0, 3)).toEqual([
      ['shard s2 runs without n2'],
      ['tolerates the failure of 0 nodes'],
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

  test.each(['table', 'json'])('fails for a node that is too old to send findings (%s)', async (format) => {
    const view = { ...CLUSTER, nodes: [], shards: [], findings: undefined, tolerates: undefined };
    const result = await runAgainst(() => json(200, view), ['status', '--strict', '-o', format]);
    expect(result).toMatchObject({ exit: 1, out: '', err: expect.stringContaining('too old for this CLI') });
  });

  const withFindings = (codes: FindingCode[], ...flags: string[]) => {
    const findings = codes.map((code) => findingOf(code, `text of ${code}`));
    const tolerates = { nodes: 1, hosts: null, zones: 0 };
    return runAgainst(() => json(200, { ...CLUSTER, findings, tolerates }), ['status', ...flags]);
  };

  test.each([
    ['tokens_expired', 1, 1],
    ['node_degraded', 1, 1],
    ['plan_blocked', 1, 1],
    ['link_down', 0, 1],
    ['resharding', 0, 1],
    ['poor_spread', 0, 0],
    ['backup_overdue', 0, 0],
  ] as const)('exits for %s with %i, and with %i if strict', { tags: 'slow' }, async (code, ...exits) => {
    expect([(await withFindings([code])).exit, (await withFindings([code], '--strict')).exit]).toEqual(exits);
  });

  test.each(['no_leader', 'shard_full'] as const)('names a degraded node even with %s', async (code) => {
    const err = expect.stringContaining(`text of ${code}; text of node_degraded`);
    expect(await withFindings([code, 'node_degraded'])).toMatchObject({ exit: 1, err });
  });

  test('lists the faults, the tolerance and a limited number of warnings', async () => {
    const { out } = await withFindings(['link_down', 'poor_spread', ...Array(24).fill('certificate_expiring')]);
    expect(out.split('\n').slice(0, 9)).toEqual([
      'text of link_down',
      'text of poor_spread',
      'tolerates the failure of 1 node, 0 zones',
      ...Array(5).fill('warning: text of certificate_expiring'),
      "warning: 19 more like this: see 'quorate status -o json'",
    ]);
  });

  test('has a column per replica in a large cluster', async () => {
    const nodes = Array.from({ length: 24 }, (_, i) => ({ ...CLUSTER.nodes[0], id: `n${i + 1}` }));
    const shards = [{ ...CLUSTER.shards[0], members: [member('n1', 'leader', 9, 0), member('n24', 'follower', 8, 1)] }];
    const { out } = await runAgainst(() => json(200, { ...CLUSTER, nodes, shards }), ['status']);
    expect(out).toMatch(/BYTES +REPLICA 1 +REPLICA 2\ns1 .* n1 leader 9 +n24 follower 8 \(-1\)$/m);
  });

  test.each([
    ['rebuilds are disabled', () => 'rebuilds are disabled'],
    ['rebuilding', (i: number) => `it is being rebuilt on n${i}`],
  ])('sums up a lost zone of 100 nodes above and below the tables: %s', async (text, reasonOf) => {
    const nodes = Array.from({ length: 100 }, (_, i) => ({ ...CLUSTER.nodes[0], id: `n${i + 1}` }));
    const missing_replicas = Array.from({ length: 200 }, (_, i) => ({
      group: `s${i + 1}`,
      node: `n${(i % 33) + 1}`,
      since: new Date(i % 33).toISOString(),
      state: 'rebuilding',
      reason: reasonOf(i),
    }));
    const { out } = await runAgainst(() => json(200, { ...CLUSTER, nodes, missing_replicas }), ['status']);
    const lines = out.trimEnd().split('\n');
    const summary = [
      CLUSTER.health,
      'tolerates the failure of 0 nodes',
      `missing replica of s1, s2, s3, s4, s5, s6, s7, s8 and 192 more: n1, n2, n3 and 30 more down; ${text}`,
    ];
    expect([lines.slice(0, 3), lines.slice(-3)]).toEqual([summary, summary]);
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
        lost('s1', 'rebuild-after is off'),
        lost('s2', 'rebuild-after is off'),
      ],
    };
    const { exit, rows } = await runAgainst(() => json(200, view), ['status']);
    expect(exit).toBe(1);
    expect(rows.slice(0, 5)).toEqual([
      ['shard s2 runs without n2'],
      ['tolerates the failure of 0 nodes'],
      ['missing replica of controller: n2 down since 2026-11-20T10:00:00Z; it is being rebuilt on n4'],
      ['missing replica of s1, s2: n2 down since 2026-11-20T10:00:00Z; rebuild-after is off'],
      ['cluster c0ffee', 'epoch 4', 'controller n1 (term 1, members n1, n2)'],
    ]);
  });

  test('fails with --strict if a node is down', async () => {
    const view = { ...CLUSTER, findings: [findingOf('node_down', 'n2 is down')] };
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
