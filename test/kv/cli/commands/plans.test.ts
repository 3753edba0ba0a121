/** Plan options, previews and cancellation reports. */
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { json, problem, type RecordedRequest, runAgainst } from '../fake-node.ts';
import { CLUSTER } from './cluster-view.ts';

const move = (id: string, phase: string, more: object = {}) => ({
  id,
  slots: '0-99,200',
  slot_count: 101,
  from: 's1',
  to: 's3',
  phase,
  method: 'split',
  keys: 1_200,
  bytes: 3_145_728,
  rate: null,
  eta_ms: null,
  pause_ms: null,
  checksum: null,
  ...more,
});
const share = (shard: string, more: object = {}) => ({
  shard,
  weight: 1,
  excluded: false,
  slots_before: 100,
  slots_after: 100,
  keys_before: 10,
  keys_after: 10,
  bytes_before: 2_048,
  bytes_after: 2_048,
  ...more,
});
const plan = (state: string, moves: object[], more: object = {}) => ({
  id: 'p5',
  state,
  created: '2026-11-20T10:00:00Z',
  moves,
  ...more,
});
const DRAFT = plan('planned', [move('m1', 'planned')], {
  shares: { s1: 8_091, s2: 8_192, s3: 101 },
  new_shards: [
    {
      id: 's3',
      members: ['n1', 'n3'],
      placement: [
        { node: 'n1', zone: 'a', host: 'h1', leads: true },
        { node: 'n3', zone: null, host: null, leads: false },
      ],
    },
  ],
  by: 'bytes',
  excluded_shards: ['s2'],
  excluded_nodes: ['n2'],
  balance: [
    share('s1', { weight: 2, slots_before: 8_192, slots_after: 8_091, keys_before: 1_300, keys_after: 100 }),
    share('s2', { excluded: true, keys_before: null, keys_after: null, bytes_before: null, bytes_after: null }),
    share('s3', { slots_before: 0, slots_after: 101, bytes_before: 0, bytes_after: 3_145_728 }),
  ],
  predicted: {
    time_ms: 4_200,
    pause_ms: 45,
    pause_ms_max: 130,
    batches: 3,
    basis: 'measured',
    from: 'based on plan p4',
  },
});
const isDryRun = (request: RecordedRequest): boolean =>
  request.method === 'POST' && JSON.parse(String(request.body)).dry_run === true;
const SPEC_FLAGS = ['--by', 'bytes', '--weight', 's1=2', '--exclude-shard', 's2', '--exclude-node', 'n2'];

describe('reshard --dry-run', () => {
  const args = ['reshard', '--shards', '3', '--dry-run', ...SPEC_FLAGS];

  test('shows moves, distribution, placement and estimate', async () => {
    const { exit, out, err } = await runAgainst(() => json(200, DRAFT), args);
    expect([exit, err]).toEqual([0, '']);
    expect(out).toBe(
      [
        '1 move, 101 slots; balanced by bytes; excluded shards: s2; excluded nodes: n2',
        'MOVE  FROM  TO  METHOD  COUNT  KEYS    BYTES  SLOTS',
        'm1    s1    s3  split     101  1200  3.0 MiB  0-99,200',
        'new shard s3 on n1 (zone a, host h1, leader), n3',
        'resulting slots: s1 8091, s2 8192, s3 101',
        'SHARD  WEIGHT        SLOTS        KEYS          BYTES  NOTE',
        's1          2  8192 → 8091  1300 → 100        2.0 KiB',
        's2          1          100           -              -  excluded',
        's3          1      0 → 101          10  0 B → 3.0 MiB  new',
        'estimate: 4.2s in 3 batches; typical pause 45ms, longest 130ms',
        'assumptions: based on plan p4',
        '',
      ].join('\n'),
    );
  });

  test('prints the response as JSON and YAML', async () => {
    const inJson = await runAgainst(() => json(200, DRAFT), [...args, '-o', 'json']);
    expect(JSON.parse(inJson.out)).toEqual(DRAFT);
    const inYaml = await runAgainst(() => json(200, DRAFT), [...args, '-o', 'yaml']);
    expect(parse(inYaml.out)).toEqual(DRAFT);
  });

  test('warns that splits ignore --max-rate, but not --max-pause', async () => {
    expect((await runAgainst(() => json(200, DRAFT), [...args, '--max-pause=5ms'])).err).toBe('');
    const limit = '--max-rate=1KiB';
    const { err } = await runAgainst(() => json(200, DRAFT), [...args, limit]);
    expect(err).toMatch(/^warning: --max-rate does not apply to splits; use --method copy/);
    const copying = plan('planned', [move('m1', 'planned', { method: 'copy' })]);
    expect((await runAgainst(() => json(200, copying), [...args, limit])).err).toBe('');
  });

  test('omits unknown sizes', async () => {
    const from = 'unknown: slot statistics are unavailable';
    const nothing = { time_ms: null, pause_ms: null, pause_ms_max: null, batches: null, basis: 'defaults', from };
    const draft = plan('planned', [move('m1', 'planned', { keys: null, bytes: null })], { predicted: nothing });
    const { rows } = await runAgainst(() => json(200, draft), args);
    expect(rows[1]).toEqual(['MOVE', 'FROM', 'TO', 'METHOD', 'COUNT', 'SLOTS']);
    expect(rows).toContainEqual([`estimate: ${from}`]);
  });
});

describe('reshard options', () => {
  const bodies = (requests: readonly RecordedRequest[]): unknown[] =>
    requests.map(({ body }) => JSON.parse(String(body)));

  test('uses the same options for preview and start', async () => {
    const { exit, requests } = await runAgainst(
      (request) => (isDryRun(request) ? json(200, DRAFT) : json(202, plan('running', [move('m1', 'waiting')]))),
      ['reshard', '--shards', '3', ...SPEC_FLAGS],
    );
    expect(exit).toBe(0);
    const spec = { by: 'bytes', weights: { s1: 2 }, exclude_shards: ['s2'], exclude_nodes: ['n2'] };
    expect(bodies(requests)).toEqual([
      { shards: 3, dry_run: true, ...spec },
      { shards: 3, dry_run: false, ...spec },
    ]);
  });

  test('shows the plan again if it differs from the preview', async () => {
    const other = plan('running', [move('m1', 'waiting', { slots: '0-49', slot_count: 50 })]);
    const { rows, err } = await runAgainst(
      (request) => (isDryRun(request) ? json(200, DRAFT) : json(202, other)),
      ['reshard', '--shards', '3', '--by', 'bytes'],
    );
    expect(err).toBe('warning: the cluster changed since the preview; started the following plan instead\n');
    expect(rows).toContainEqual(['1 move, 50 slots']);
  });

  test('accepts repeated and comma-separated values', async () => {
    const { requests } = await runAgainst(
      () => json(200, DRAFT),
      [
        ...['reshard', '--shards', '3', '--dry-run', '--weight', 's1=2,s2=0.5', '--weight=s3=4'],
        ...['--exclude-shard', 's4', '--exclude-shard', 's5', '--exclude-node=n1,n2', '--exclude-node', 'n3'],
      ],
    );
    expect(bodies(requests)).toEqual([
      {
        shards: 3,
        dry_run: true,
        weights: { s1: 2, s2: 0.5, s3: 4 },
        exclude_shards: ['s4', 's5'],
        exclude_nodes: ['n1', 'n2', 'n3'],
      },
    ]);
  });

  test.each([
    [['--by', 'size'], /by/],
    [['--max-rate', '5'], /--max-rate: missing unit in size "5"/],
    [['--weight', 's1'], /--weight: must be SHARD=WEIGHT with a positive weight/],
    [['--weight', 's1=0'], /--weight/],
    [['--weight', 's1=2', '--weight', 's1=3'], /--weight: s1 is listed twice/],
    [['--weight', '--watch'], /weight/],
    [['--exclude-shard', 's1,,s2'], /--exclude-shard/],
    [['--exclude-node', 'n1', '--exclude-node', 'n1'], /--exclude-node: n1 is listed twice/],
  ])('rejects %j', async (flags, line) => {
    const { exit, err, requests } = await runAgainst(() => json(200, DRAFT), ['reshard', '--shards', '3', ...flags]);
    expect([exit, requests.length]).toEqual([2, 0]);
    expect(err).toMatch(line);
  });
});

describe('reshard cancel', () => {
  const slots = (slot_count: number) => ({ slots: slot_count === 0 ? '' : `0-${slot_count - 1}`, slot_count });
  const ending = (outcome: string, [forward, undoing, undone, not_begun]: readonly number[], why: string) => ({
    outcome,
    forward: slots(forward!),
    undoing: slots(undoing!),
    undone: slots(undone!),
    not_begun: slots(not_begun!),
    why,
  });
  const RUNNING = plan('running', [move('m1', 'moving'), move('m2', 'waiting')]);
  const REASON = { reason: 'cancelled by request' };
  const CANCELLING = plan(
    'running',
    [
      move('m1', 'moving', { ending: ending('undoing', [50, 20, 0, 31], '20 slots on the way go back to s1') }),
      move('m2', 'waiting', { ending: ending('undone', [0, 0, 0, 101], '101 slots had not started and stay at s1') }),
    ],
    REASON,
  );
  const CANCELLED = plan(
    'cancelled',
    [
      move('m1', 'cancelled', { ending: ending('forward', [50, 0, 20, 31], '50 slots had moved') }),
      move('m2', 'cancelled', { ending: ending('undone', [0, 0, 0, 101], '101 slots had not started and stay at s1') }),
    ],
    REASON,
  );
  const HEAD = ['MOVE', 'FROM', 'TO', 'OUTCOME', 'MOVED', 'ROLLING BACK', 'ROLLED BACK', 'NOT STARTED', 'REASON'];
  const M2 = ['m2', 's1', 's3', 'not moved', '0', '0', '0', '101', '101 slots had not started and stay at s1'];

  test('shows the outcome of each move', async () => {
    const { exit, rows, requests } = await runAgainst(
      (request) => json(200, request.method === 'GET' ? RUNNING : CANCELLING),
      ['reshard', 'cancel'],
    );
    expect(exit).toBe(0);
    expect(rows.slice(0, 4)).toEqual([
      ['plan p5 stopping: cancelled by request'],
      HEAD,
      ['m1', 's1', 's3', 'rolling back', '50', '20', '0', '31', '20 slots on the way go back to s1'],
      M2,
    ]);
    expect(requests.map(({ method, target }) => `${method} ${target}`)).toEqual([
      'GET /v1/admin/reshard',
      'POST /v1/admin/reshard/p5/cancel',
    ]);
  });

  test('--watch shows the final outcome', { tags: 'slow' }, async () => {
    const responses = [json(200, CANCELLING), problem(503, 'no_leader', 'the controller has no leader')];
    const { exit, rows, err } = await runAgainst(
      (request) => (request.method === 'POST' ? json(200, CANCELLING) : (responses.shift() ?? json(200, CANCELLED))),
      ['reshard', 'cancel', 'p5', '--watch'],
    );
    expect(exit).toBe(0);
    expect(rows.map(([first]) => first)).toEqual([
      'plan p5 stopping: cancelled by request',
      'MOVE',
      'm1',
      'm2',
      'plan p5 cancelled',
      'MOVE',
      'm1',
      'm2',
      'longest pause: none',
      'client p99: not recorded',
      '',
    ]);
    expect(rows[6]).toEqual(['m1', 's1', 's3', 'partly moved', '50', '0', '20', '31', '50 slots had moved']);
    expect(err).toContain('plan p5 cancelled\n');
    expect(responses).toEqual([]);
  });

  test('status exits with 1 for a cancelled plan only with --watch', { tags: 'slow' }, async () => {
    const responses = [json(200, CANCELLING), json(200, CANCELLING)];
    const args = ['reshard', 'status', '--watch'];
    const { exit, rows, err } = await runAgainst(() => responses.shift() ?? json(200, CANCELLED), args);
    expect(exit).toBe(1);
    expect(rows[0]?.[0]).toBe('plan p5 cancelled');
    expect(err).toContain('quorate: plan p5 cancelled; see');
    expect((await runAgainst(() => json(200, CANCELLED), ['reshard', 'status'])).exit).toBe(0);
    expect((await runAgainst(() => json(200, plan('done', [])), args)).exit).toBe(0);
  });

  test('says when it came too late', async () => {
    const done = plan('done', [], { reason: 'cancelled by request, when all of it had been installed' });
    const { out } = await runAgainst(() => json(200, done), ['reshard', 'cancel']);
    expect(out).toBe('plan p5 done: cancelled by request, but too late to stop it\n');
  });

  test('prints one JSON document', { tags: 'slow' }, async () => {
    const { out } = await runAgainst(
      (request) => json(200, request.method === 'POST' ? CANCELLING : CANCELLED),
      ['reshard', 'cancel', 'p5', '--watch', '-o', 'json'],
    );
    expect(JSON.parse(out)).toEqual(CANCELLED);
  });

  test('status also shows the outcomes', async () => {
    const { rows } = await runAgainst(() => json(200, { ...CANCELLED, history: [] }), ['reshard', 'status']);
    expect(rows).toContainEqual(HEAD);
    expect(rows).toContainEqual(M2);
  });
});

describe('weights', () => {
  const weighted = CLUSTER.shards.map((shard, i) => ({ ...shard, weight: i + 1 }));

  test('appear in status and map when set', async () => {
    const status = await runAgainst(() => json(200, { ...CLUSTER, shards: weighted }), ['status']);
    const head = status.rows.find(([first]) => first === 'SHARD')!;
    expect(head.slice(0, 4)).toEqual(['SHARD', 'STATE', 'SLOTS', 'WEIGHT']);
    expect(status.rows).toContainEqual(expect.arrayContaining(['s2', 'no_leader', '8192', '2']));
    const map = {
      cluster_id: 'c0ffee',
      epoch: 2,
      shards: [
        { id: 's1', slots: '0-99,200', members: ['n1', 'n2'], weight: 1 },
        { id: 's2', slots: '', members: ['n1'], weight: 0.5 },
      ],
      nodes: [],
    };
    const { rows } = await runAgainst(() => json(200, map), ['map']);
    expect(rows).toContainEqual(['SHARD', 'COUNT', 'WEIGHT', 'MEMBERS', 'SLOTS']);
    expect(rows).toContainEqual(['s2', '0', '0.5', 'n1', '-']);
  });

  test('are hidden by default', async () => {
    const { out } = await runAgainst(() => json(200, CLUSTER), ['status']);
    expect(out).not.toContain('WEIGHT');
  });
});
