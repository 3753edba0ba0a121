/** Starting, watching and controlling plans with `quorate reshard` and `quorate move`. */
import { describe, expect, test } from 'vitest';
import { json, problem, type RecordedRequest, runAgainst, runInProcess, summarize } from '../fake-node.ts';
import { CLUSTER } from './cluster-view.ts';

describe('reshard', () => {
  const move = (id: string, phase: string, more: object = {}) => ({
    id,
    slots: '0-4095',
    slot_count: 4096,
    from: 's1',
    method: 'copy',
    to: 's3',
    phase,
    keys: null,
    bytes: null,
    rate: null,
    eta_ms: null,
    pause_ms: null,
    checksum: null,
    ...more,
  });
  const plan = (state: string, moves: object[], more: object = {}) => ({
    id: '5',
    state,
    created: '2026-11-20T10:00:00Z',
    moves,
    shares: { s1: 8192, s3: 4096 },
    new_shards: [{ id: 's3', members: ['n1', 'n2'] }],
    warnings: ['s3 has two replicas'],
    ...more,
  });
  const DRAFT = plan('planned', [move('m1', 'planned'), move('m2', 'planned')]);
  const DONE = plan('done', [
    move('m1', 'done', { keys: 10, bytes: 1024, pause_ms: 12, checksum: 'ab12' }),
    move('m2', 'done', { keys: 20, bytes: 2048, pause_ms: 8, checksum: 'cd34' }),
  ]);
  const isDryRun = (request: RecordedRequest) =>
    request.method === 'POST' && JSON.parse(String(request.body)).dry_run === true;

  const withCleanup = (state: string, phase: string) => ({
    ...DONE,
    serving: true,
    cleanup: { state, replicas: [{ shard: 's1', node: 'n1', phase, bytes: 9 }], unreachable: [] },
  });

  test('undo previews and starts the way back from the latest plan', async () => {
    const { exit, requests } = await runAgainst(
      (request) => json(200, isDryRun(request) ? DRAFT : DONE),
      ['reshard', 'undo'],
    );
    expect([exit, ...summarize(requests)]).toEqual([
      0,
      'GET /v1/admin/reshard',
      'POST /v1/admin/reshard/5/undo {"dry_run":true}',
      'POST /v1/admin/reshard/5/undo {"dry_run":false}',
    ]);
  });

  test.each([
    ['done', undefined, 'p2'],
    ['cancelled', 'cancelled by request', 'p1'],
    ['failed', 'm1 failed', 'p1'],
    ['done', 'cancelled by request, when all of it had been installed', 'p1'],
  ])('after an undo that is %s (%s), undo names the plan %s', async (state, reason, id) => {
    const plans: Record<string, object> = {
      p1: { ...DONE, id: 'p1' },
      p2: { ...DONE, id: 'p2', state: 'cancelled', reason: 'cancelled by request', undoes: 'p1' },
      reshard: { ...DONE, id: 'p3', state, reason, undoes: 'p1' },
    };
    const { requests } = await runAgainst(
      (request) => json(200, request.method === 'GET' ? plans[request.target.split('/').at(-1)!] : DRAFT),
      ['reshard', 'undo', '--dry-run'],
    );
    expect(summarize(requests).at(-1)).toBe(`POST /v1/admin/reshard/${id}/undo {"dry_run":true}`);
  });

  test.each([
    ['n', [], 1],
    ['y', [], 0],
    ['n', ['--yes'], 0],
  ])('on a terminal, the answer %s with the flags %j ends with %i', async (answer, flags, expected) => {
    const { exit, err, requests } = await runAgainst(
      (request) => json(200, request.method === 'GET' ? CLUSTER : isDryRun(request) ? DRAFT : DONE),
      ['reshard', '--shards', '3', ...flags],
      (args) => runInProcess(args, { stdin: `${answer}\n`, isTerminal: true }),
    );
    const starts = requests.filter((request) => request.method === 'POST' && !isDryRun(request));
    expect([exit, starts.length]).toEqual([expected, 1 - expected]);
    expect(err.includes('The plan copies 8192 slots')).toBe(flags.length === 0);
  });

  describe('a change of replicas', () => {
    const shrinking = (state: string, phase: string, warnings: string[] = []) => {
      const change = { shard: 's1', before: ['n1', 'n2', 'n3'], after: ['n1', 'n2'], phase };
      return plan(state, [], { new_shards: [], replica_changes: [change], warnings });
    };
    const NOT_RESTORED = 'the number of replicas is not restored: s1 cannot grow to 3 replicas';

    test('is confirmed with its numbers and its warnings', async () => {
      const draft = shrinking('planned', 'planned', ['this plan lowers the fault tolerance']);
      const { err } = await runAgainst(
        (request) => json(200, request.method === 'GET' ? CLUSTER : draft),
        ['reshard', '--replicas', '2'],
        (args) => runInProcess(args, { stdin: 'n\n', isTerminal: true }),
      );
      expect(err).toContain('of 1 shard from 3 to 2.\nwarning: this plan lowers the fault tolerance\nContinue?');
    });

    test('that goes on is shown by cancel', async () => {
      const { out } = await runAgainst(() => json(200, shrinking('cancelled', 'changing')), ['reshard', 'cancel']);
      expect(out).toContain('s1 3 → 2 replicas (-n3): changing');
    });

    test.each([
      [NOT_RESTORED, false],
      ['the shards already have the layout from before plan 5', true],
    ])('has left nothing to undo if the preview says "%s": %s', async (warning, expected) => {
      const empty = plan('planned', [], { new_shards: [], warnings: [warning] });
      const { err } = await runAgainst(
        (request) => json(200, isDryRun(request) ? empty : shrinking('done', 'done')),
        ['reshard', 'undo', '--dry-run'],
      );
      expect(err.includes('nothing to undo')).toBe(expected);
    });

    test('that an undo has left out is shown by status', async () => {
      const undo = plan('done', [], { new_shards: [], warnings: [NOT_RESTORED] });
      const { out } = await runAgainst(() => json(200, undo), ['reshard', 'status']);
      expect(out).toContain(`warning: ${NOT_RESTORED}`);
    });
  });

  test.each([['reshard --shards 3'], ['reshard --shards 3 --yes'], ['reshard undo 5'], ['move --slots 1 --to s2']])(
    '%s starts only the plan that it has previewed',
    async (command) => {
      const changed = problem(409, 'conflict', 'the cluster has changed since the preview');
      const { exit, err, requests } = await runAgainst(
        (request) =>
          request.method === 'GET'
            ? json(200, CLUSTER)
            : isDryRun(request)
              ? json(200, { ...DRAFT, layout: 'seen' })
              : changed,
        command.split(' '),
        (args) => runInProcess(args, { stdin: 'y\n', isTerminal: true }),
      );
      expect([exit, err]).toEqual([1, expect.stringContaining('has changed since the preview')]);
      const starts = requests.filter((request) => request.method === 'POST' && !isDryRun(request));
      expect(starts.map(({ body }) => JSON.parse(String(body)).if_layout)).toEqual(['seen']);
    },
  );

  test('does not start another plan than the one that was confirmed', async () => {
    const drafts = [DRAFT, { ...DRAFT, retired_shards: ['s2'] }];
    const { exit, err, requests } = await runAgainst(
      ({ method }) => json(200, method === 'GET' ? CLUSTER : drafts.shift()),
      ['reshard', '--shards', '3'],
      (args) => runInProcess(args, { stdin: 'y\n', isTerminal: true }),
    );
    expect([exit, err]).toEqual([1, expect.stringContaining('has changed since the preview')]);
    expect(requests.filter(({ method }) => method === 'POST').every(isDryRun)).toBe(true);
  });

  test('sends --max-latency, and shows it in the preview and the status', async () => {
    const shown = 'speed: as fast as a p99 of 20 ms for the clients allows\n';
    const node = (request: RecordedRequest) => json(200, { ...(isDryRun(request) ? DRAFT : DONE), max_latency_ms: 20 });
    const { out, requests } = await runAgainst(node, ['reshard', '--shards', '3', '--max-latency', '20ms']);
    expect(requests.map(({ body }) => JSON.parse(String(body)).max_latency_ms)).toEqual([20, 20]);
    expect(out).toContain(shown);
    expect((await runAgainst(node, ['reshard', 'status'])).out).toContain(shown);
  });

  test('summarizes a plan with hundreds of moves', async () => {
    const shards = Array.from({ length: 400 }, (_, i) => `s${i + 1}`);
    const moves = shards.map((to, i) => move(`m${i + 1}`, 'planned', { to, slot_count: 40, keys: 10, bytes: 1_024 }));
    const large = plan('planned', moves, {
      new_shards: shards.map((id) => ({ id, members: ['n1', 'n2'] })),
      shares: Object.fromEntries(shards.map((id, i) => [id, 40 + (i % 2)])),
    });
    const { out, rows } = await runAgainst(() => json(200, large), ['reshard', '--shards', '400', '--dry-run']);
    expect(rows.length).toBeLessThan(25);
    expect(out).toContain('copies 16000 slots (4000 keys, 400.0 KiB)');
    expect(out).toContain('resulting slots: 40 to 41 in each of 400 shards');
  });

  test('status tells serving from reclaimed space', async () => {
    const { rows } = await runAgainst(() => json(200, withCleanup('running', 'deleting')), ['reshard', 'status']);
    expect(rows.slice(-5, -3)).toEqual([['serving from the new owners'], ['reclaiming space on 1 replica']]);
  });

  const latency = (requests: number, p99Ms: number | null) => ({ requests, p99_ms: p99Ms, max_ms: p99Ms });
  const NOTICED = {
    ...DONE,
    longest_pause_ms: 12,
    client_latency: { before: latency(900, 0.433), during: latency(4_000, 17.4), missing_nodes: [] },
  };

  test.each(['reshard --shards 3', 'move --slots 0-4095 --to s3', 'reshard status', 'reshard cancel 5'])(
    "%s --watch ends with the longest pause and the clients' p99",
    async (command) => {
      const respond = (request: RecordedRequest) =>
        json(200, request.method === 'GET' ? NOTICED : String(request.body).includes('"dry_run":true') ? DRAFT : DONE);
      const run = (...flags: string[]) => runAgainst(respond, [...command.split(' '), '--watch', ...flags]);
      expect((await run()).rows.slice(-3, -1)).toEqual([
        ['longest pause: 12ms'],
        ['client p99: 0.43ms before the plan (900 requests), 17ms during the plan (4000 requests)'],
      ]);
      expect(JSON.parse((await run('-o', 'json')).out)).toEqual(NOTICED);
    },
  );

  test.each([
    ['not recorded', undefined],
    [
      'no requests before the plan, 2.5s during the plan (slowest of only 7 requests); figures from n2 are incomplete',
      { before: latency(0, null), during: latency(7, 2_500), missing_nodes: ['n2'] },
    ],
  ])("status says what is unknown of the clients' p99: %s", async (text, client_latency) => {
    const { rows } = await runAgainst(() => json(200, { ...DONE, client_latency }), ['reshard', 'status']);
    expect(rows.at(-2)).toEqual([`client p99: ${text}`]);
  });

  test('cleanup --watch waits for the plan and the cleanup, but not for retired shards', { tags: 'slow' }, async () => {
    const states = [plan('running', []), withCleanup('running', 'compacting'), withCleanup('retained', 'retained')];
    const { exit, rows } = await runAgainst(() => json(200, states.shift()), ['reshard', 'cleanup', '--watch']);
    expect([exit, rows[0]]).toEqual([
      0,
      ['retired shards (s1) keep 9 B until their watch history expires (watch.retention_ms, default 10m)'],
    ]);
  });

  test('--dry-run shows the plan and starts nothing', async () => {
    const { exit, rows, err, requests } = await runAgainst(
      () => json(200, DRAFT),
      ['reshard', '--shards', '3', '--dry-run'],
    );
    expect([exit, err, requests.length]).toEqual([0, 'warning: s3 has two replicas\n', 1]);
    expect(JSON.parse(String(requests[0]?.body))).toEqual({ shards: 3, dry_run: true });
    expect(rows.slice(0, 3)).toEqual([
      ['2 moves, 8192 slots'],
      ['MOVE', 'FROM', 'TO', 'METHOD', 'COUNT', 'SLOTS'],
      ['m1', 's1', 's3', 'copy', '4096', '0-4095'],
    ]);
    expect(rows).toContainEqual(['new shard s3 on n1, n2']);
    expect(rows).toContainEqual(['resulting slots: s1 8192, s3 4096']);
  });

  test('shows the plan first, then starts it', async () => {
    const args = ['reshard', '--shards', '3', '--replicas', '2', '--max-pause', '50ms', '--max-rate', '10MiB'];
    const running = plan('running', [move('m1', 'waiting')]);
    const { exit, out, requests } = await runAgainst(
      (request) => (isDryRun(request) ? json(200, DRAFT) : json(202, running)),
      args,
    );
    expect(exit).toBe(0);
    expect(requests.map(({ body }) => JSON.parse(String(body)))).toEqual([
      { shards: 3, replicas: 2, dry_run: true, max_pause_ms: 50, max_rate_bytes: 10_485_760 },
      { shards: 3, replicas: 2, dry_run: false, max_pause_ms: 50, max_rate_bytes: 10_485_760 },
    ]);
    expect(out).toMatch(/^2 moves, 8192 slots\n[\s\S]*plan 5 running; see 'quorate reshard status' for progress\n$/);
  });

  test('receipts shows checksums and pauses', async () => {
    const receipt = (number: number, pauseMs: number, destination_checksum = 'ab') => ({
      number,
      move: 'm1',
      from: 's1',
      method: 'copy',
      to: 's2',
      slots: `${number}`,
      slot_count: 1,
      keys: 10,
      bytes: 2048,
      idempotency_records: 0,
      source_checksum: 'ab',
      destination_checksum,
      freeze_index: 1,
      install_index: 2,
      revision: '3',
      epoch: 4,
      pause_ms: pauseMs,
    });
    const receipts = [receipt(1, 10), receipt(2, 30), receipt(3, 20, 'cd')];
    const reply = (request: RecordedRequest) =>
      request.target.includes('/receipts') ? json(200, { id: '5', receipts }) : json(200, plan('done', []));
    const { exit, rows } = await runAgainst(reply, ['reshard', 'receipts']);
    expect(exit).toBe(0);
    expect(rows.slice(0, 3)).toEqual([
      ['plan 5: 3 batches, pauses: median 20ms, p99 30ms, longest 30ms'],
      ['BATCH', 'MOVE', 'FROM', 'TO', 'METHOD', 'SLOTS', 'KEYS', 'BYTES', 'PAUSE', 'EPOCH', 'CHECKSUM'],
      ['1', 'm1', 's1', 's2', 'copy', '1', '10', '2.0 KiB', '10ms', '4', 'ab'],
    ]);
    expect(rows[4]?.at(-1)).toBe('differs');
    const none = await runAgainst(
      (request) =>
        request.target.includes('/receipts') ? json(200, { id: '5', receipts: [] }) : json(200, plan('running', [])),
      ['reshard', 'receipts', '5'],
    );
    expect(none.rows[0]).toEqual(['plan 5 has no receipts: it has not moved any slots']);
  });

  test('--watch survives a controller election', async () => {
    const responses = [
      json(
        200,
        plan('running', [
          move('m1', 'moving', { keys: 5, bytes: 512, rate: 40, eta_ms: 2_000 }),
          move('m2', 'waiting'),
        ]),
      ),
      problem(503, 'no_leader', 'the controller has no leader'),
      json(200, DONE),
    ];
    const { exit, out, err } = await runAgainst(
      (request) => {
        if (request.method === 'POST')
          return isDryRun(request)
            ? json(200, DRAFT)
            : json(202, plan('running', [move('m1', 'waiting'), move('m2', 'waiting')]));
        return responses.shift() ?? json(200, DONE);
      },
      ['reshard', '--shards', '3', '--watch'],
    );
    expect(exit).toBe(0);
    expect(err).toContain('m1 s1→s3 moving: 5 keys, 512 B, 40 keys/s since start, ETA 2.0s\n');
    expect(err).toContain('m1 s1→s3 done: 10 keys, 1.0 KiB\n');
    expect(err).toMatch(/m2 s1→s3 done.*\nplan 5 done\n$/);
    const rows = out.split('\n').map((line) => line.split(/ {2,}/));
    expect(rows).toContainEqual(['m1', 's1', 's3', 'copy', '4096', 'done', '10', '1.0 KiB', '-', '-', '12ms', 'ab12']);
  });

  test('exits with 1 and the reason when the plan fails', { tags: 'slow' }, async () => {
    const failed = plan('failed', [move('m1', 'failed')], { reason: 's3 lost its majority' });
    const { exit, err } = await runAgainst(
      (request) => {
        if (request.method === 'POST') return isDryRun(request) ? json(200, DRAFT) : json(202, plan('running', []));
        return json(200, failed);
      },
      ['reshard', '--shards', '3', '--watch', '-o', 'json'],
    );
    expect(exit).toBe(1);
    expect(err).toContain("quorate: plan 5 failed: s3 lost its majority; see 'quorate status'\n");
  });

  test('exits with 1 on a conflicting or impossible plan', async () => {
    const busy = await runAgainst(() => problem(409, 'conflict', 'plan 4 is running'), ['reshard', '--shards', '3']);
    expect([busy.exit, busy.out, busy.err]).toEqual([
      1,
      '',
      "quorate: plan 4 is running; see 'quorate reshard status'\n",
    ]);
    const impossible = await runAgainst(
      () => problem(422, 'plan_impossible', '5 replicas need 5 nodes, there are 3'),
      ['reshard', '--shards', '3', '--replicas', '5'],
    );
    expect([impossible.exit, impossible.err]).toEqual([1, 'quorate: 5 replicas need 5 nodes, there are 3\n']);
  });

  test('exits with 3 and does not retry on an unknown outcome', async () => {
    const { exit, requests, err } = await runAgainst(
      (request) => (isDryRun(request) ? json(200, DRAFT) : problem(504, 'outcome_unknown', 'no reply')),
      ['reshard', '--shards', '3'],
    );
    expect([exit, requests.length]).toEqual([3, 2]);
    expect(err).toContain('check the result before retrying');
  });

  test('status shows the latest plan', async () => {
    const { rows } = await runAgainst(() => json(200, { ...DONE, history: [] }), ['reshard', 'status']);
    expect(rows[0]).toEqual(['plan 5 done', '(2 moves, 8192 slots, created 2026-11-20T10:00:00Z)']);
    const none = await runAgainst(() => problem(404, 'not_found', 'no plan'), ['reshard', 'status']);
    expect([none.exit, none.err]).toEqual([1, 'quorate: no plan found: this cluster has not been resharded yet\n']);
  });

  test('pause defaults to the latest plan', async () => {
    const { exit, rows, requests } = await runAgainst(
      (request) => json(200, request.method === 'GET' ? DONE : { ...DONE, state: 'paused' }),
      ['reshard', 'pause'],
    );
    expect([exit, rows[0]?.[0]]).toEqual([0, "plan 5 paused: run 'quorate reshard resume' to continue"]);
    expect(requests.map(({ method, target }) => [method, target.split('?')[0]])).toEqual([
      ['GET', '/v1/admin/reshard'],
      ['POST', '/v1/admin/reshard/5/pause'],
    ]);
  });

  test.each([
    [{ batches_in_flight: 1 }, 'still finishing the work in flight'],
    [{ batches_in_flight: 0 }, "run 'quorate reshard resume' to continue"],
    [{ serving: true }, "all slots have moved; run 'quorate reshard resume' to finish"],
  ])('explains a paused plan with %j', async (progress, detail) => {
    const reply = () => json(200, plan('paused', [move('m1', 'moving')], progress));
    expect((await runAgainst(reply, ['reshard', 'status'])).rows[0]?.[0]).toBe(`plan 5 paused: ${detail}`);
    expect((await runAgainst(reply, ['reshard', 'cleanup'])).err).toContain(detail);
  });

  test.each(['pause', 'resume', 'cancel'])('%s prints a server error', async (action) => {
    const { exit, err, requests } = await runAgainst(
      (request) => (request.method === 'GET' ? json(200, DONE) : problem(409, 'conflict', 'plan 5 is over: done')),
      ['reshard', action],
    );
    expect([exit, err]).toEqual([1, "quorate: plan 5 is over: done; see 'quorate reshard status'\n"]);
    expect(requests[1]?.target).toBe(`/v1/admin/reshard/5/${action}`);
  });

  test.each([
    ['--fast', true, "speed: fast, regardless of the clients' latency"],
    ['--no-fast', false, "speed: as fast as the clients' latency allows"],
  ])('speed %s changes the latest plan', async (flag, fast, text) => {
    const { exit, rows, requests } = await runAgainst(() => json(200, { ...DONE, fast }), ['reshard', 'speed', flag]);
    expect([exit, rows[1]?.[0]]).toEqual([0, text]);
    const { method, target, body } = requests[1]!;
    expect([method, target, JSON.parse(String(body))]).toEqual(['PUT', '/v1/admin/reshard/5/speed', { fast }]);
  });

  test.each([
    ['--max-latency 1s', { max_latency_ms: 1_000 }, false],
    ['--max-rate 2KiB', { max_rate_bytes: 2_048 }, false],
    ['--fast --max-rate off', { fast: true, max_rate_bytes: null }, false],
    ['--fast', { fast: true }, true],
  ])('speed %s sends %j to a plan with a copy limit', async (flags, sent, warns) => {
    const limited = json(200, { ...DONE, state: 'running', max_rate_bytes: 2_048 });
    const { exit, out, err, requests } = await runAgainst(() => limited, ['reshard', 'speed', ...flags.split(' ')]);
    expect([exit, JSON.parse(String(requests[1]!.body))]).toEqual([0, sent]);
    expect(out).toContain('copying is limited to 2.0 KiB/s');
    expect(err.includes("the plan's copy limit still applies")).toBe(warns);
  });

  test.each([
    ['speed --fast --max-latency 20ms', 'cannot be combined with --fast'],
    ['--shards 2 --fast --max-latency 20ms', 'cannot be combined with --fast'],
    ['speed --max-latency 20', 'add a unit'],
    ['speed --max-latency 2m', 'must be at most 60s'],
    ['--max-latency 20ms', "run 'quorate reshard speed'"],
    ['speed', 'pass --fast or --no-fast'],
    ['--fast', "run 'quorate reshard speed --fast'"],
  ])('rejects reshard %s', async (argument, advice) => {
    const { err, requests } = await runAgainst(() => json(200, DONE), ['reshard', ...argument.split(' ')]);
    expect([err, requests]).toEqual([expect.stringContaining(advice), []]);
  });

  test.each([
    ['reshard', '--shards', '3'],
    ['move', '--slots', '1', '--to', 's2'],
  ])('%s passes --fast on', async (...command) => {
    const { requests } = await runAgainst(() => json(200, DONE), [...command, '--fast']);
    expect(requests.map(({ body }) => JSON.parse(String(body)).fast)).toEqual([true, true]);
  });

  test('status shows the range of the remaining time', async () => {
    const eta = { eta_ms: 20_000, eta_ms_min: 10_000, eta_ms_max: 40_000 };
    const { rows } = await runAgainst(
      () => json(200, plan('running', [move('m1', 'moving')], eta)),
      ['reshard', 'status'],
    );
    expect(rows.flat()).toContainEqual(expect.stringMatching(/^time left: 20.* \(10.* to 40.*\)$/));
  });

  test('move previews and starts a plan', async () => {
    const { exit, requests } = await runAgainst(
      (request) => json(isDryRun(request) ? 200 : 202, plan('running', [move('m1', 'waiting')])),
      ['move', '--slots', '0-99,200', '--to', 's3'],
    );
    expect(exit).toBe(0);
    expect(requests.map(({ target, body }) => [target, JSON.parse(String(body))])).toEqual([
      ['/v1/admin/move', { slots: '0-99,200', to: 's3', dry_run: true }],
      ['/v1/admin/move', { slots: '0-99,200', to: 's3', dry_run: false }],
    ]);
  });
});
