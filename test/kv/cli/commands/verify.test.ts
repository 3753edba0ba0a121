/** `quorate verify`. */
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import type {
  VerifyDifference,
  VerifyReplicaView,
  VerifyShardView,
  VerifyView,
} from '../../../../src/kv/client/index.ts';
import { json, problem, runAgainst } from '../fake-node.ts';

const replica = (node: string, more: Partial<VerifyReplicaView> = {}): VerifyReplicaView => ({
  node,
  state: 'read',
  detail: null,
  index: 120,
  state_hash: 'h',
  keys: 10,
  bytes: 2_048,
  read_bytes: 2_048,
  ...more,
});

const shard = (id: string, more: Partial<VerifyShardView> = {}): VerifyShardView => ({
  id,
  scope: 'records',
  state: 'done',
  index: 120,
  replicas: [replica('n1'), replica('n2'), replica('n3')],
  differences: [],
  ...more,
});

const view = (more: Partial<VerifyView> = {}): VerifyView => ({
  id: 'n1-0a1b2c3d',
  state: 'done',
  result: 'clean',
  started: '2026-11-20T10:00:00.000Z',
  ended: '2026-11-20T10:05:00.000Z',
  mib_per_s: 8,
  shards: [shard('s1')],
  plan: null,
  ...more,
});

const CORRUPT: VerifyDifference = {
  kind: 'rotten',
  nodes: ['n3'],
  slots: '5',
  key: 'users/\u001b42',
  key_encoding: 'utf8',
  detail: 'checksum of the value does not match',
};

const RUNNING = view({ state: 'running', result: null, ended: null });

describe('verify', () => {
  test('starts a verification with the given options', async () => {
    const args = [
      'verify',
      '--shard',
      's1,s2',
      '--shard',
      's3',
      '--plan',
      'p5',
      '--mib-per-s',
      '64',
      '--give-up-after',
      '2h',
    ];
    const { exit, out, err, requests } = await runAgainst(() => json(202, RUNNING), args);
    expect([exit, err]).toEqual([0, '']);
    expect(out).toBe("verification n1-0a1b2c3d running; see 'quorate verify status n1-0a1b2c3d' for progress\n");
    expect(requests.map(({ method, target, body }) => [method, target, JSON.parse(String(body))])).toEqual([
      ['POST', '/v1/admin/verify', { shards: ['s1', 's2', 's3'], plan: 'p5', mib_per_s: 64, give_up_ms: 7_200_000 }],
    ]);
  });

  test('sends no options by default', async () => {
    const { requests } = await runAgainst(() => json(202, RUNNING), ['verify']);
    expect(String(requests[0]?.body)).toBe('{}');
  });

  test('--watch exits with 0 for a clean result', { tags: 'slow' }, async () => {
    const responses = [
      view({ ...RUNNING, shards: [shard('s1', { state: 'reading', replicas: [replica('n1', { read_bytes: 100 })] })] }),
      problem(503, 'unavailable', 'a leader is being chosen'),
      view(),
    ];
    const { exit, out, err, requests } = await runAgainst(
      (request) => {
        if (request.method === 'POST') return json(202, { ...RUNNING, shards: [] });
        const next = responses.shift() ?? view();
        return 'status' in next ? next : json(200, next);
      },
      ['verify', '--watch'],
    );
    expect([exit, out]).toEqual([
      0,
      `verification n1-0a1b2c3d clean

SHARD  SCOPE    INDEX  NODE  STATE  KEYS    BYTES   READ  DETAIL
s1     records    120  n1    read     10  2.0 KiB  100 %  -
s1     records    120  n2    read     10  2.0 KiB  100 %  -
s1     records    120  n3    read     10  2.0 KiB  100 %  -
`,
    ]);
    expect(err).toBe(
      'verification n1-0a1b2c3d started; it continues if you stop watching\ns1 reading\ns1 done: 0 differences\n',
    );
    expect(requests.slice(1).every(({ target }) => target === '/v1/admin/verify/n1-0a1b2c3d')).toBe(true);
  });

  test('exits with 1 and suggests a rebuild when one replica differs', async () => {
    const differing = view({ result: 'differences', shards: [shard('s1', { differences: [CORRUPT] }), shard('s2')] });
    const { exit, out, err } = await runAgainst(() => json(200, differing), ['verify', 'status', 'n1-0a1b2c3d']);
    expect(exit).toBe(1);
    expect(out.split('\n').slice(-3)).toEqual([
      'WHERE  KIND    NODES  SLOTS  KEY             DETAIL',
      's1     rotten  n3     5      users/\\u001b42  checksum of the value does not match',
      '',
    ]);
    expect(err).toBe("quorate: verification n1-0a1b2c3d found differences: s1 on n3; run 'quorate verify --repair'\n");
  });

  test('suggests no rebuild when several replicas differ', async () => {
    const differences = [CORRUPT, { ...CORRUPT, nodes: ['n2'] }];
    const differing = view({ result: 'differences', shards: [shard('s1', { differences })] });
    const { exit, err } = await runAgainst(() => json(200, differing), ['verify', 'status', 'n1-0a1b2c3d']);
    expect([exit, err]).toEqual([
      1,
      'quorate: verification n1-0a1b2c3d found differences: s1 on n2, n3; back up the data directories ' +
        'before changing anything, and report a bug\n',
    ]);
  });

  test('exits with 1 and names unchecked replicas', async () => {
    const unavailable = replica('n3', {
      state: 'unanswered',
      detail: 'n3 is down',
      keys: null,
      bytes: null,
      index: null,
    });
    const short = view({ result: 'incomplete', shards: [shard('s1', { replicas: [replica('n1'), unavailable] })] });
    const { exit, rows, err } = await runAgainst(() => json(200, short), ['verify', 'status', 'n1-0a1b2c3d']);
    expect([exit, err]).toEqual([
      1,
      'quorate: verification n1-0a1b2c3d is incomplete (no differences found); not checked: s1 on n3 (n3 ' +
        'is down); run it again\n',
    ]);
    expect(rows).toContainEqual(['s1', 'records', '120', 'n3', 'unanswered', '-', '-', '-', 'n3 is down']);
  });

  test('shows checked receipts and skipped checks', async () => {
    const plan = {
      id: 'p5',
      state: 'done',
      receipts: 12,
      checked: 12,
      keys: 1_000,
      bytes: 1_048_576,
      differences: [
        {
          ...CORRUPT,
          kind: 'receipt' as const,
          nodes: [],
          key: null,
          key_encoding: null,
          detail: 'receipt 3 of m1: …',
        },
      ],
      unchecked: ['who owns the slots now: p6 is no longer kept'],
    };
    const shards = [shard('s1', { scope: 'slots' })];
    const { exit, out, err } = await runAgainst(
      () => json(200, view({ result: 'differences', plan, shards })),
      ['verify', 'status', 'n1-0a1b2c3d'],
    );
    expect(exit).toBe(1);
    expect(out).toContain(`
plan p5 (done): 12 of 12 receipts checked (1000 keys, 1.0 MiB)
not checked: who owns the slots now: p6 is no longer kept

WHERE    KIND     NODES  SLOTS  KEY  DETAIL
plan p5  receipt  -      5      -    receipt 3 of m1: …
`);
    expect(err).toContain('found differences: plan p5; back up the data directories');
  });

  test('prints the response as JSON and YAML', async () => {
    const inJson = await runAgainst(() => json(200, view()), ['verify', 'status', 'x', '-o', 'json']);
    expect(JSON.parse(inJson.out)).toEqual(view());
    const inYaml = await runAgainst(() => json(200, view()), ['verify', 'status', 'x', '-o', 'yaml']);
    expect(parse(inYaml.out)).toEqual(view());
  });

  test('status defaults to the latest verification', async () => {
    const runs = { runs: [{ id: 'n2-bbbbbbbb', state: 'done', result: 'clean', started: 'now' }], silent: ['n3'] };
    const { exit, err, requests } = await runAgainst(
      (request) => json(200, request.target === '/v1/admin/verify' ? runs : view({ id: 'n2-bbbbbbbb' })),
      ['verify', 'status'],
    );
    expect([exit, err]).toEqual([0, 'warning: no response from n3; a newer verification may exist\n']);
    expect(requests.map(({ target }) => target)).toEqual(['/v1/admin/verify', '/v1/admin/verify/n2-bbbbbbbb']);
  });

  test('lists verifications', async () => {
    const runs = [
      { id: 'n2-bbbbbbbb', state: 'done', result: 'clean', started: '2026-11-20T10:00:00.000Z' },
      { id: 'n1-aaaaaaaa', state: 'running', result: null, started: '2026-11-19T10:00:00.000Z' },
    ];
    const { exit, rows } = await runAgainst(() => json(200, { runs, silent: [] }), ['verify', 'list']);
    expect(exit).toBe(0);
    expect(rows.slice(0, 3)).toEqual([
      ['VERIFICATION', 'STATE', 'RESULT', 'STARTED'],
      ['n2-bbbbbbbb', 'done', 'clean', '2026-11-20T10:00:00.000Z'],
      ['n1-aaaaaaaa', 'running', '-', '2026-11-19T10:00:00.000Z'],
    ]);
  });

  test('cancels a verification', async () => {
    const cancelled = view({ state: 'cancelled', result: 'incomplete' });
    const { exit, out, requests } = await runAgainst(() => json(200, cancelled), ['verify', 'cancel', 'n1-0a1b2c3d']);
    expect([exit, out]).toEqual([0, 'verification n1-0a1b2c3d cancelled\n']);
    expect(requests.map(({ method, target }) => [method, target])).toEqual([
      ['POST', '/v1/admin/verify/n1-0a1b2c3d/cancel'],
    ]);
  });

  test('exits with 1 on a conflicting or lost verification', { tags: 'slow' }, async () => {
    const busy = await runAgainst(() => problem(409, 'conflict', 'n1 is already verifying: n1-x'), ['verify']);
    expect([busy.exit, busy.err]).toEqual([
      1,
      "quorate: n1 is already verifying: n1-x; see 'quorate verify list' and 'quorate reshard status'\n",
    ]);
    const lost = await runAgainst(
      (request) => (request.method === 'POST' ? json(202, RUNNING) : problem(404, 'not_found', 'n1 knows no such one')),
      ['verify', '--watch'],
    );
    expect([lost.exit, lost.err.split('\n').at(-2)]).toEqual([
      1,
      'quorate: verification n1-0a1b2c3d was lost with its coordinator node; run it again',
    ]);
  });

  test.each<[string[], string]>([
    [['verify', '--shard', 's1,s1'], '--shard: s1 is listed twice'],
    [['verify', '--mib-per-s', '0'], '--mib-per-s: must be an integer from 1 to 1024, not "0"'],
    [
      ['verify', '--give-up-after', '5'],
      '--give-up-after: invalid duration "5"; add a unit: 5s for seconds, or 5ms for milliseconds',
    ],
    [['verify', 'cancel'], 'Not enough non-option arguments: got 0, need at least 1'],
  ])('rejects %j', async (args, line) => {
    const { exit, err } = await runAgainst(() => json(200, {}), args);
    expect([exit, err]).toEqual([2, `quorate: ${line} (see 'quorate --help')\n`]);
  });
});
