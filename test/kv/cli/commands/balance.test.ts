/** `quorate balance`, `status --hot` and the imbalance line of `status`. */
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { json, problem, type RecordedRequest, runAgainst } from '../fake-node.ts';
import { CLUSTER } from './cluster-view.ts';

const HOT = {
  half_life_s: 60,
  shards: [
    { id: 's1', reads_per_s: 812.5, writes_per_s: 90.25, share: 0.95 },
    { id: 's2', reads_per_s: 40, writes_per_s: 7.51, share: 0.05 },
  ],
  slots: [
    { slot: 5474, shard: 's1', reads_per_s: 700, writes_per_s: 80, share: 0.8206 },
    { slot: 12, shard: 's2', reads_per_s: 9.96, writes_per_s: 0, share: 0.0105 },
  ],
  keys: [
    { key: '{hot}1', key_encoding: 'utf8', slot: 5474, shard: 's1', requests_per_s: 600, error_per_s: 14.2 },
    { key: '/wA=', key_encoding: 'base64', slot: 12, shard: 's2', requests_per_s: 8.04, error_per_s: 2.26 },
  ],
  contended_keys: [],
  silent_shards: [],
  silent_nodes: [],
};

const HOT_TABLE = `keys read and written per second (moving average, half-life 60s)

SHARD  READS/S  WRITES/S   SHARE
s1         813        90  95.0 %
s2          40       7.5   5.0 %

SLOT  SHARD  READS/S  WRITES/S   SHARE
5474  s1         700        80  82.1 %
  12  s2        10.0       0.0   1.1 %

KEY       SLOT  SHARD  REQ/S    ±
{hot}1    5474  s1       600   14
\\xff\\x00    12  s2       8.0  2.3
`;

describe('status --hot', () => {
  test('shows the hottest slots and keys', async () => {
    const { exit, out, requests } = await runAgainst(() => json(200, HOT), ['status', '--hot', '--limit', '2']);
    expect([exit, out]).toEqual([0, HOT_TABLE]);
    expect(requests.map(({ target }) => target)).toEqual(['/v1/cluster/hot?limit=2&recent=true']);
  });

  test.each([
    ['the last 10 s under load', [], HOT.slots, 'average of the last 10s'],
    ['the sustained load once the requests have stopped', [], [], 'half-life 60s'],
    ['the sustained load on request', ['--sustained'], HOT.slots, 'half-life 60s'],
  ])('shows %s', async (_, flags, slots, averaging) => {
    const { out } = await runAgainst(
      ({ target }) => json(200, target.includes('recent') ? { ...HOT, slots, rate_window_s: 10 } : HOT),
      ['status', '--hot', ...flags],
    );
    expect(out.split('\n')[0]).toContain(averaging);
  });

  test('shows the keys that transactions wait for', async () => {
    const stock = { key: 'stock', key_encoding: 'utf8', slot: 12, shard: 's2', waits_per_s: 41.2, error_per_s: 0 };
    const { out } = await runAgainst(() => json(200, { ...HOT, contended_keys: [stock] }), ['status', '--hot']);
    expect(out).toBe(`${HOT_TABLE}
CONTENDED KEY  SLOT  SHARD  WAITS/S    ±
stock            12  s2          41  0.0
`);
  });

  test('shows long keys whole', async () => {
    const keys = ['a', 'b'].map((end) => ({ ...HOT.keys[0], key: `${'tenant/'.repeat(20)}${end}` }));
    const { out } = await runAgainst(() => json(200, { ...HOT, keys }), ['status', '--hot']);
    for (const { key } of keys) expect(out).toContain(key);
  });

  test('names unresponsive nodes and omits empty tables', async () => {
    const quiet = { ...HOT, slots: [], keys: [], silent_nodes: ['n3'], silent_shards: ['s2'] };
    const { out } = await runAgainst(() => json(200, quiet), ['status', '--hot']);
    expect(out).toContain('\nincomplete: no response from n3, the leader of s2\n');
    expect(out).not.toContain('SLOT');
  });

  test('prints the response as JSON and YAML', async () => {
    const inJson = await runAgainst(() => json(200, HOT), ['status', '--hot', '-o', 'json']);
    expect(JSON.parse(inJson.out)).toEqual(HOT);
    const inYaml = await runAgainst(() => json(200, HOT), ['status', '--hot', '-o', 'yaml']);
    expect(parse(inYaml.out)).toEqual(HOT);
  });

  test.each([
    [['--sustained'], '--sustained: requires --hot'],
    [['--limit', '5'], '--limit: requires --hot'],
    [['--hot', '--limit', '0'], '--limit: must be an integer from 1 to 1000'],
  ])('rejects %j', async (flags, line) => {
    const { exit, err, requests } = await runAgainst(() => json(200, HOT), ['status', ...flags]);
    expect([exit, requests.length]).toEqual([2, 0]);
    expect(err).toContain(line);
  });
});

describe('status', () => {
  const shown = async (balance: object | null) =>
    (await runAgainst(() => json(200, { ...CLUSTER, balance }), ['status'])).out.split('\n').slice(0, 3);
  const detail = "s1 carries 71 % of the load (fair: 50 %): 'quorate balance' would move 120 slots";

  test.each([
    [{ auto: false, state: 'unbalanced', detail }, detail],
    [{ auto: true, state: 'unbalanced', detail }, `${detail} (starts automatically once the cluster is stable)`],
    [{ auto: true, state: 'stuck', detail: 'no help' }, 'no help'],
  ])('reports an imbalance: %j', async (balance, line) => {
    expect(await shown(balance)).toEqual(['shard s2 runs without n2', 'tolerates the failure of 0 nodes', line]);
  });

  test.each([{ auto: false, state: 'watching', detail }, { auto: true, state: 'balanced', detail }, null])(
    'omits a balanced, transient or unknown state: %j',
    async (balance) => {
      expect((await shown(balance))[2]).toMatch(/^cluster c0ffee/);
    },
  );
});

describe('balance', () => {
  const move = (phase: string) => ({
    id: 'm1',
    slots: '5-7,90',
    slot_count: 4,
    from: 's1',
    method: 'copy',
    to: 's2',
    phase,
    keys: null,
    bytes: null,
    rate: null,
    eta_ms: null,
    pause_ms: null,
    checksum: null,
  });
  const plan = (state: string, moves: object[], more: object = {}) => ({
    id: state === 'planned' ? 'dry-run' : 'p4',
    state,
    created: '2026-11-20T10:00:00Z',
    moves,
    shares: { s1: 8188, s2: 8196 },
    ...more,
  });
  const VIEW = {
    auto: false,
    state: 'unbalanced',
    detail: "s1 carries 71 % of the load (fair: 50 %): 'quorate balance' would move 4 slots",
    limit_percent: 30,
    hold_s: 120,
    overloaded_s: 300,
    shards: [
      { id: 's1', requests_per_s: 710.4, load_share: 0.71, bytes: 2048, bytes_share: 0.5, fair_share: 0.5 },
      { id: 's2', requests_per_s: 290, load_share: 0.29, bytes: 2048, bytes_share: 0.5, fair_share: 0.5 },
    ],
    silent_shards: [],
    plan: plan('planned', [move('planned')]),
  };
  const BALANCED = { ...VIEW, state: 'balanced', detail: 'no shard carries 30 % more', plan: plan('planned', []) };
  const VIEW_TEXT = `s1 carries 71 % of the load (fair: 50 %): 'quorate balance' would move 4 slots
overload threshold: 30 % above fair share for 2m00s; automatic balancing is off (enable with --auto on)

SHARD  REQ/S    LOAD    BYTES  STORED    FAIR
s1       710  71.0 %  2.0 KiB  50.0 %  50.0 %
s2       290  29.0 %  2.0 KiB  50.0 %  50.0 %
REQ/S and LOAD are averaged over about the last minute
`;
  const PLAN_TEXT = `1 move, 4 slots
MOVE  FROM  TO  METHOD  COUNT  SLOTS
m1    s1    s2  copy        4  5-7,90
resulting slots: s1 8188, s2 8196
`;
  const summarize = (requests: readonly RecordedRequest[]) =>
    requests.map(({ method, target, body }) => [method, target, body.length === 0 ? null : JSON.parse(String(body))]);

  test('--dry-run shows load and plan without starting it', async () => {
    const { exit, out, requests } = await runAgainst(() => json(200, VIEW), ['balance', '--dry-run']);
    expect([exit, out]).toEqual([0, VIEW_TEXT + PLAN_TEXT]);
    expect(summarize(requests)).toEqual([['GET', '/v1/admin/balance', null]]);
  });

  test('--dry-run estimates with the given limits', async () => {
    const predicted = { time_ms: 8_789_000, pause_ms: 20, pause_ms_max: 40, batches: 1, from: 'rate limited' };
    const { out } = await runAgainst(
      ({ method }) => json(200, method === 'GET' ? VIEW : { ...VIEW.plan, predicted }),
      ['balance', '--dry-run', '--max-rate', '1KiB'],
    );
    expect(out).toMatch(/estimate: 2h26m in 1 batch;.*\nassumptions: rate limited/);
  });

  test('starts the plan', async () => {
    const { exit, out, requests } = await runAgainst(
      ({ method }) => (method === 'GET' ? json(200, VIEW) : json(202, plan('running', [move('waiting')]))),
      ['balance', '--max-pause', '50ms', '--max-rate', '1MiB'],
    );
    expect(exit).toBe(0);
    expect(out).toBe(`${VIEW_TEXT}${PLAN_TEXT}plan p4 running; see 'quorate reshard status' for progress\n`);
    expect(summarize(requests)).toEqual([
      ['GET', '/v1/admin/balance', null],
      // The preview uses the same limits.
      ['POST', '/v1/admin/balance', { dry_run: true, max_pause_ms: 50, max_rate_bytes: 1048576 }],
      ['POST', '/v1/admin/balance', { dry_run: false, max_pause_ms: 50, max_rate_bytes: 1_048_576 }],
    ]);
  });

  test('ties the start to the layout of the preview', async () => {
    const view = { ...VIEW, plan: { ...VIEW.plan, layout: 'seen' } };
    const { requests } = await runAgainst(
      ({ method }) => (method === 'GET' ? json(200, view) : json(202, plan('running', [move('waiting')]))),
      ['balance'],
    );
    expect(summarize(requests)[1]).toEqual(['POST', '/v1/admin/balance', { dry_run: false, if_layout: 'seen' }]);
  });

  test('starts nothing when balanced', async () => {
    const { exit, out, requests } = await runAgainst(() => json(200, BALANCED), ['balance']);
    expect([exit, requests.length]).toEqual([0, 1]);
    expect(out).toMatch(/^no shard carries 30 % more\n/);
    const inJson = await runAgainst(() => json(200, BALANCED), ['balance', '-o', 'json']);
    expect(JSON.parse(inJson.out)).toEqual(BALANCED.plan);
  });

  test('prints one JSON document: the status for a dry run, otherwise the plan', async () => {
    const dry = await runAgainst(() => json(200, VIEW), ['balance', '--dry-run', '-o', 'json']);
    expect(JSON.parse(dry.out)).toEqual(VIEW);
    const running = plan('running', [move('waiting')]);
    const { out } = await runAgainst(
      ({ method }) => (method === 'GET' ? json(200, VIEW) : json(202, running)),
      ['balance', '-o', 'json'],
    );
    expect(JSON.parse(out)).toEqual(running);
  });

  test('exits with 1 if the load changed or another plan is running', async () => {
    const gone = await runAgainst(
      ({ method }) => json(200, method === 'GET' ? VIEW : plan('planned', [])),
      ['balance'],
    );
    expect([gone.exit, gone.err]).toEqual([1, 'quorate: load changed since the preview; nothing to move\n']);
    const busy = await runAgainst(
      ({ method }) => (method === 'GET' ? json(200, VIEW) : problem(409, 'conflict', 'plan p3 is not finished')),
      ['balance'],
    );
    expect([busy.exit, busy.err]).toEqual([1, "quorate: plan p3 is not finished; see 'quorate reshard status'\n"]);
  });

  test('changes settings without starting a plan', async () => {
    const set = { auto: true, limit_percent: 50, hold_s: 300 };
    const { exit, out, requests } = await runAgainst(
      () => json(200, set),
      ['balance', '--auto', 'on', '--limit', '50%', '--hold', '5m'],
    );
    expect([exit, out]).toEqual([
      0,
      'overload threshold: 50 % above fair share for 5m00s; automatic balancing is on\n',
    ]);
    expect(summarize(requests)).toEqual([['PUT', '/v1/admin/balance', { auto: true, limit_percent: 50, hold_s: 300 }]]);
    const off = await runAgainst(() => json(200, { ...set, auto: false }), ['balance', '--auto', 'off', '-o', 'json']);
    expect(JSON.parse(off.out)).toEqual({ ...set, auto: false });
    expect(summarize(off.requests)).toEqual([['PUT', '/v1/admin/balance', { auto: false }]]);
  });

  test.each([
    [['--auto', 'maybe'], 'auto'],
    [['--limit', '5%'], '--limit: must be an integer from 10 to 1000'],
    [['--limit', 'half'], '--limit: must be'],
    [['--hold', '100ms'], '--hold: must be from 1s to 1d'],
    [['--hold', '2d'], '--hold: must be from 1s to 1d'],
    [['--limit', '50%', '--dry-run'], '--dry-run: cannot be combined with --auto, --limit or --hold'],
  ])('rejects %j', async (flags, line) => {
    const { exit, err, requests } = await runAgainst(() => json(200, VIEW), ['balance', ...flags]);
    expect([exit, requests.length]).toEqual([2, 0]);
    expect(err).toContain(line);
  });

  test('shows the cause of an automatic plan', async () => {
    const cause = 'automatic: s1 carries 71 % of the load';
    const { rows } = await runAgainst(
      () => json(200, plan('running', [move('waiting')], { cause, history: [] })),
      ['reshard', 'status'],
    );
    expect(rows[1]).toEqual([cause]);
  });
});
