/** `quorate nodes` and `quorate shards`. */
import { describe, expect, test, vi } from 'vitest';
import { fakeNode, json, problem, type RecordedRequest, runAgainst, runInProcess, summarize } from '../fake-node.ts';
import { CLUSTER, member } from './cluster-view.ts';

const SINCE = '2026-11-20T10:00:00Z';
const node = (id: string, state: string) => ({
  id,
  http: `127.0.0.1:700${id.slice(1)}`,
  peer: `127.0.0.1:710${id.slice(1)}`,
  labels: {},
  state,
  since: SINCE,
});

/** n1 and n2 are healthy. `n3` is that node's state, or null if it is absent; `held` lists its shards. */
const view = (
  epoch: number,
  n3: string | null,
  held: readonly string[] = [],
  controller: readonly string[] = ['n1'],
) => ({
  ...CLUSTER,
  epoch,
  nodes: [node('n1', 'healthy'), node('n2', 'healthy'), ...(n3 === null ? [] : [node('n3', n3)])],
  shards: CLUSTER.shards.map((shard) => ({
    ...shard,
    leader: 'n1',
    members: [member('n1', 'leader', 9, 0), ...(held.includes(shard.id) ? [member('n3', 'follower', 9, 0)] : [])],
  })),
  controller: { leader: 'n1', term: 1, members: controller },
});

describe('nodes list', () => {
  test('shows state and replica counts', async () => {
    const { exit, rows } = await runAgainst(() => json(200, view(4, 'draining', ['s1', 's2'])), ['nodes', 'list']);
    expect(exit).toBe(0);
    expect(rows.slice(0, 4)).toEqual([
      ['NODE', 'STATE', 'REPLICAS', 'LEADERS', 'HTTP', 'PEER', 'LABELS', 'SINCE'],
      ['n1', 'healthy', '2', '2', '127.0.0.1:7001', '127.0.0.1:7101', '-', SINCE],
      ['n2', 'healthy', '0', '0', '127.0.0.1:7002', '127.0.0.1:7102', '-', SINCE],
      ['n3', 'draining', '2', '0', '127.0.0.1:7003', '127.0.0.1:7103', '-', SINCE],
    ]);
  });

  test('shows resource use, and marks bad values, old versions and nodes that do not respond', async () => {
    const good = {
      id: 'n1',
      version: '0.10.0',
      cpu: { cores: 0.25, event_loop: 0.2 },
      memory: { used_bytes: 2 ** 29, limit_bytes: 2 ** 29, limit_source: 'setting' },
      disk_sync: { mean_ms: 0.4, p99_ms: 2 },
      clock_offset_ms: 3,
    };
    const bad = {
      id: 'n2',
      version: '0.9.0',
      cpu: { cores: 1.3, event_loop: 0.99 },
      memory: { ...good.memory, limit_source: 'container' },
      disk_sync: { mean_ms: 30, p99_ms: 400 },
      clock_offset_ms: -2_000,
    };
    const stats = { samples: [], rate_window_s: 10, nodes: [good, bad] };
    const run = (...flags: string[]) =>
      runAgainst(
        ({ target }) => json(200, target.includes('stats') ? stats : view(4, 'down')),
        ['nodes', 'list', ...flags],
      );
    expect((await run()).rows.slice(5, 11)).toEqual([
      ['NODE', 'VERSION', 'CPU', 'EVENT LOOP', 'MEMORY', 'DISK SYNC', 'SYNC P99', 'CLOCK OFFSET'],
      ['n1', '0.10.0', '25.0 %', '20.0 %', '512.0 MiB of 512.0 MiB', '0.40ms', '2.00ms', '+3ms'],
      ['n2', '0.9.0 !', '130.0 %', '99.0 % !', '512.0 MiB of 512.0 MiB !', '30ms', '400ms !', '-2.0s !'],
      ['n3', 'no response', '-', '-', '-', '-', '-', '-'],
      ['CPU (100 % is one core), event loop and disk sync cover the last 10s'],
      ['warning: the nodes run different versions: 0.9.0 on n2; 0.10.0 on n1'],
    ]);
    expect(JSON.parse((await run('-o', 'json')).out).nodes[0]).toMatchObject({ state: 'healthy', stats: good });
  });

  test('prints the nodes as JSON', async () => {
    const { out } = await runAgainst(() => json(200, CLUSTER), ['nodes', 'list', '-o', 'json']);
    expect(JSON.parse(out)).toEqual({ nodes: CLUSTER.nodes });
  });
});

describe('nodes add', () => {
  const args = ['nodes', 'add', '127.0.0.1:7103'];

  test('waits until the node is healthy, despite transient errors', { tags: 'slow' }, async () => {
    const responses = [json(200, view(5, null)), problem(503, 'unavailable', 'no map'), json(200, view(6, 'down'))];
    const { exit, rows, err, requests } = await runAgainst(
      (request) =>
        request.method === 'POST'
          ? json(200, node('n3', 'down'))
          : (responses.shift() ?? json(200, view(6, 'healthy'))),
      args,
    );
    // Progress is shown only on a terminal.
    expect([exit, err]).toEqual([0, '']);
    expect(rows[1]).toEqual(['n3', 'healthy', '0', '0', '127.0.0.1:7003', '127.0.0.1:7103', '-', SINCE]);
    expect(summarize(requests).slice(0, 2)).toEqual([
      'POST /v1/admin/nodes {"peer":"127.0.0.1:7103"}',
      'GET /v1/cluster',
    ]);
    expect(responses).toEqual([]);
  });

  test('--no-wait returns immediately', async () => {
    const { exit, out, requests } = await runAgainst(
      () => json(200, node('n3', 'down')),
      [...args, '--no-wait', '-o', 'json'],
    );
    expect([exit, JSON.parse(out), requests.length]).toEqual([0, node('n3', 'down'), 1]);
  });

  test('exits with 1 and a hint for an unreachable node', { tags: 'slow' }, async () => {
    const { exit, out, err } = await runAgainst(
      () => problem(503, 'unavailable', 'no response from 127.0.0.1:7103'),
      [...args, '--timeout=1s'],
    );
    expect([exit, out, err.replace(/http:[^)]+/, 'URL')]).toEqual([
      1,
      '',
      'quorate: no response from 127.0.0.1:7103 (reported by URL); check that the node is running with join configured and ' +
        'that this is its peer address\n',
    ]);
  });

  test('exits with 1 for a draining node', async () => {
    const { exit, err } = await runAgainst(
      (request) =>
        request.method === 'POST' ? json(200, node('n3', 'draining')) : json(200, view(5, 'draining', ['s1'])),
      args,
    );
    expect([exit, err]).toEqual([1, 'quorate: n3 is draining and will be removed from the cluster\n']);
  });
});

describe('nodes replace', () => {
  test.each([['conflict', "see 'quorate nodes list'"]] as const)('says what to do after %s', async (code, hint) => {
    const { exit, err } = await runAgainst(() => problem(409, code, 'rejected'), ['nodes', 'replace', 'n3']);
    expect([exit, err]).toEqual([1, `quorate: rejected; ${hint}\n`]);
  });
});

describe('nodes scale-down', () => {
  const healthy = { ...view(5, 'healthy'), shards: [] };
  test.each([
    ['too few nodes', 'n2,n3', healthy, 's1 has 2 replicas'],
    ['a remaining node that is down', 'n2', { ...view(5, 'down'), shards: [] }, 's1 has 2 replicas'],
  ])('drains nothing with %s', async (_, ids, cluster, reason) => {
    const bodies: Record<string, object> = {
      'GET /v1/cluster': cluster,
      'GET /v1/cluster/map': { epoch: 5, shards: [{ id: 's1', members: ['n1', 'n2'] }] },
    };
    const respond = (request: RecordedRequest) => json(200, bodies[summarize([request])[0]!]);
    const { exit, err, requests } = await runAgainst(respond, ['nodes', 'scale-down', ids]);
    expect([exit, err]).toEqual([1, expect.stringContaining(reason)]);
    expect(requests.map(({ method }) => method)).not.toContain('DELETE');
  });

  const leaderless = [
    ['the controller', { ...healthy, controller: { leader: null }, health: 'no leader' }],
    ['a shard', { ...healthy, shards: [{ id: 's1', state: 'no_leader' }], health: 'no leader' }],
  ] as const;
  const responses = (clusterView: () => object) => (request: RecordedRequest) => {
    if (request.method === 'DELETE') return problem(404, 'not_found', 'n3 has left the cluster');
    const bodies: Record<string, () => object> = {
      'GET /v1/cluster': clusterView,
      'GET /v1/cluster/map': () => ({ epoch: 5, shards: [{ id: 's1', members: ['n1', 'n2'] }] }),
    };
    return json(200, bodies[summarize([request])[0]!]!());
  };

  test.each(leaderless)('waits for an election in %s', { tags: 'slow' }, async (_, during) => {
    const views: object[] = [during];
    const respond = responses(() => views.shift() ?? healthy);
    expect(await runAgainst(respond, ['nodes', 'scale-down', 'n3'])).toMatchObject({ exit: 0, err: '' });
  });

  test.each(leaderless)('drains nothing if %s has no leader until the timeout', { tags: 'slow' }, async (_, during) => {
    const respond = responses(() => during);
    const { exit, err, requests } = await runAgainst(respond, ['nodes', 'scale-down', 'n3', '--timeout', '1s']);
    expect([exit, err]).toEqual([1, expect.stringContaining('no leader')]);
    expect(requests.map(({ method }) => method)).not.toContain('DELETE');
  });
});

describe('nodes drain', () => {
  const args = ['nodes', 'drain', 'n3'];
  const draining = json(202, node('n3', 'draining'));
  const gone = problem(404, 'not_found', 'n3 has left the cluster', { reason: 'node_left' });
  /** Accepts the first DELETE, then reports the node as removed. */
  const leaving = (request: RecordedRequest, index: number) =>
    request.method !== 'DELETE' ? json(200, view(8, null)) : index === 0 ? draining : gone;

  test('waits for the removal and ignores older maps', { tags: 'slow' }, async () => {
    const responses = [
      view(5, 'draining', ['s1', 's2'], ['n1', 'n3']),
      view(6, 'draining', ['s1']),
      view(5, 'draining', ['s1', 's2']),
      view(7, 'draining'),
    ];
    const { exit, out, err, requests } = await runAgainst(
      (request, index) =>
        request.method === 'DELETE' || responses.length === 0 ? leaving(request, index) : json(200, responses.shift()),
      args,
    );
    expect([exit, out, err]).toEqual([0, 'n3 removed from the cluster; its process can be stopped\n', '']);
    expect(summarize(requests)).toEqual([
      'DELETE /v1/admin/nodes/n3',
      ...Array(5).fill('GET /v1/cluster'),
      'DELETE /v1/admin/nodes/n3',
    ]);
  });

  test('does not mistake a map from before the join for a removal', { tags: 'slow' }, async () => {
    const responses = [view(3, null), view(3, null), view(5, 'draining', ['s1']), view(3, null), view(6, 'draining')];
    const replies = [draining, draining, draining, gone];
    const { exit, out } = await runAgainst(
      (request) => (request.method === 'DELETE' ? replies.shift()! : json(200, responses.shift() ?? view(7, null))),
      args,
    );
    expect([exit, out, responses]).toEqual([0, 'n3 removed from the cluster; its process can be stopped\n', []]);
  });

  test('detects the removal when the drained node is the only endpoint', { tags: 'slow' }, async () => {
    const responses = [view(5, 'draining', ['s1']), view(6, 'draining')];
    const { exit, out, err } = await runAgainst(
      (request, index) => {
        if (request.method === 'DELETE') return leaving(request, index);
        const now = responses.shift();
        return now === undefined ? problem(503, 'unavailable', 'n3 has left', { retryable: true }) : json(200, now);
      },
      [...args, '--timeout=1s'],
    );
    expect([exit, out, err]).toEqual([0, 'n3 removed from the cluster; its process can be stopped\n', '']);
  });

  test('--permanent also bars a node that has left, but reports an unknown one', async () => {
    const permanent = [...args, '--permanent', '--no-wait'];
    const { exit, requests } = await runAgainst(() => gone, permanent);
    expect([exit, requests.length]).toEqual([0, 1]);
    expect(summarize(requests)[0]).toContain('permanent=true');
    expect((await runAgainst(() => problem(404, 'not_found', 'there is no node n3'), permanent)).exit).toBe(1);
  });

  test('reports the state gone in JSON', async () => {
    const { out } = await runAgainst(leaving, [...args, '-o', 'json']);
    expect(JSON.parse(out)).toEqual(node('n3', 'gone'));
  });

  test('does not start the drain again when someone cancels it', { tags: 'slow' }, async () => {
    const withN3 = (epoch: number, n3: object) => ({ ...view(epoch, 'healthy', ['s1']), nodes: [n3] });
    const responses = [withN3(5, { ...node('n3', 'draining'), draining: true, incarnation: 'a' })];
    const cancelled = withN3(6, { ...node('n3', 'healthy'), incarnation: 'a' });
    const { exit, err, requests } = await runAgainst(
      ({ method }) => (method === 'DELETE' ? draining : json(200, responses.shift() ?? cancelled)),
      args,
    );
    expect([exit, err]).toEqual([1, 'quorate: the drain of n3 was cancelled\n']);
    expect(requests.filter(({ method }) => method === 'DELETE')).toHaveLength(1);
  });

  test.each([
    [true, 'the drain of n3 is cancelled; it stays in the cluster\n'],
    [undefined, 'n3 was not being drained\n'],
  ])('--cancel says whether there was a drain (%s)', async (isDraining, expected) => {
    const before = { ...view(5, 'down'), nodes: [{ ...node('n3', 'down'), draining: isDraining }] };
    const { exit, out, requests } = await runAgainst(
      ({ method }) => json(200, method === 'GET' ? before : node('n3', 'down')),
      [...args, '--cancel'],
    );
    expect([exit, out, summarize(requests).at(-1)]).toEqual([0, expected, 'POST /v1/admin/nodes/n3/drain/cancel {}']);
  });

  test('--no-wait returns immediately', async () => {
    const { exit, out, requests } = await runAgainst(() => draining, [...args, '--no-wait']);
    expect([exit, out, requests.length]).toEqual([0, "n3 draining; see 'quorate nodes list' for progress\n", 1]);
  });

  test('exits with 1 and a hint when rejected', async () => {
    const { exit, err, requests } = await runAgainst(
      () => problem(422, 'plan_impossible', 's1 needs 3 nodes, 2 would be left'),
      args,
    );
    expect([exit, err, requests.length]).toEqual([
      1,
      "quorate: s1 needs 3 nodes, 2 would be left; see 'quorate nodes add --help'\n",
      1,
    ]);
    const unknown = await runAgainst(() => problem(404, 'not_found', 'there is no node n3'), args);
    expect([unknown.exit, unknown.err]).toEqual([1, "quorate: there is no node n3; see 'quorate nodes list'\n"]);
  });

  test('retries after a lost response', async () => {
    const { exit, requests } = await runAgainst(
      (request, index) => (index === 0 ? null : leaving(request, index - 1)),
      args,
    );
    expect([exit, summarize(requests).slice(0, 2)]).toEqual([0, Array(2).fill('DELETE /v1/admin/nodes/n3')]);
  });
});

const members = (now: string[], joining: string[] = [], leaving: string[] = [], waits_for: string | null = null) => ({
  id: 's1',
  members: now,
  joining,
  leaving,
  waits_for,
});

describe('shards members', () => {
  const HEAD = ['SHARD', 'MEMBERS', 'JOINING', 'LEAVING', 'WAITING FOR'];
  const started = members(['n1', 'n2'], ['n3'], ['n1'], 'n3 is catching up');

  test('shows members and the change in progress', async () => {
    const { exit, rows, requests } = await runAgainst(() => json(200, started), ['shards', 'members', 's1']);
    expect([exit, rows.slice(0, 2)]).toEqual([0, [HEAD, ['s1', 'n1,n2', 'n3', 'n1', 'n3 is catching up']]]);
    expect(summarize(requests)).toEqual(['GET /v1/admin/shards/s1/members']);
  });

  const change = ['shards', 'members', 's1', '--add', 'n3, n4', '--remove', 'n1'];

  test('starts a change and waits for it', { tags: 'slow' }, async () => {
    const responses = [
      // A node with an older map reports no change in progress.
      members(['n1', 'n2']),
      members(['n1', 'n2'], ['n3', 'n4'], ['n1'], 'n4 is catching up'),
      members(['n2', 'n3', 'n4'], [], ['n1'], 'removing n1'),
    ];
    const { exit, rows, err, requests } = await runAgainst(({ method, target }) => {
      if (target.startsWith('/v1/cluster')) return json(200, CLUSTER);
      return method === 'POST' ? json(202, started) : json(200, responses.shift() ?? members(['n2', 'n3', 'n4']));
    }, change);
    expect([exit, err, responses.length]).toEqual([0, '', 0]);
    expect(rows.slice(0, 2)).toEqual([HEAD, ['s1', 'n2,n3,n4', '-', '-', '-']]);
    expect(summarize(requests)[0]).toBe('POST /v1/admin/shards/s1/members {"add":["n3","n4"],"remove":["n1"]}');
  });

  test('reports a stall, then the reason for the abort', { tags: 'slow' }, async () => {
    const waiting = members(['n1', 'n2'], ['n3'], [], 'requested: n3 is down');
    // Each poll advances the clock by 4 s. A stall is reported after 10 s.
    let nowMs = 0;
    const clock = vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
    const { exit, err } = await runAgainst(({ method, target }) => {
      if (method === 'POST') return json(202, waiting);
      if (target.startsWith('/v1/cluster')) return json(200, CLUSTER);
      nowMs += 4_000;
      return json(200, nowMs < 13_000 ? waiting : members(['n1', 'n2']));
    }, change).finally(() => clock.mockRestore());
    expect([exit, err.split('\n')]).toEqual([
      1,
      [
        "still waiting: s1: n3 joining; requested: n3 is down; see 'quorate status'",
        "quorate: membership change aborted (n3 is down); s1: members are n1, n2; 'quorate events' shows the reason",
        '',
      ],
    ]);
  });

  test('warns when two replicas remain', async () => {
    const { exit, err } = await runAgainst(
      (request) => json(request.method === 'POST' ? 202 : 200, members(['n1', 'n2'])),
      ['shards', 'members', 's1', '--remove', 'n3'],
    );
    expect([exit, err]).toEqual([0, 'warning: s1 has only two replicas: writes stop if either is down\n']);
  });

  test('--no-wait returns immediately', async () => {
    const { exit, out, requests } = await runAgainst(() => json(202, started), [...change, '--no-wait', '-o', 'json']);
    expect([exit, JSON.parse(out), requests.length]).toEqual([0, started, 1]);
  });

  test('exits with 1 on a conflict and 3 on an unknown outcome', async () => {
    const busy = await runAgainst(() => problem(409, 'conflict', 's1 is being changed'), change);
    expect([busy.exit, busy.err]).toEqual([
      1,
      "quorate: s1 is being changed; see 'quorate shards members s1' and 'quorate reshard status'\n",
    ]);
    const unknown = await runAgainst(() => null, change);
    expect([unknown.exit, unknown.requests.length]).toEqual([3, 1]);
    expect(unknown.err).toMatch(/^quorate: [^\n]+; check 'quorate shards members s1' before retrying\n$/);
  });
});

test.each([
  ['nodes drain n3', 'draining'],
  ['nodes replace n3', 'replacing'],
  ['shards members s1 --add n2', 'healthy'],
])('%s shows the transfer that it waits for', { tags: 'slow' }, async (command, state) => {
  const transfer = { from: 'n1', to: 'n2', bytes: 2 ** 29, total_bytes: 2 ** 32, eta_ms: 65_000 };
  const cluster = {
    ...view(5, state, ['s1']),
    snapshot_transfers: ['s1', 's2'].map((group) => ({ group, ...transfer })),
  };
  // Without a terminal, a command reports only a long wait. Each request advances the clock, and an error ends the wait.
  let nowMs = 0;
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
  const { err } = await runAgainst(({ target }) => {
    nowMs += 8_000;
    if (nowMs > 64_000) return problem(403, 'permission_denied', 'the token was revoked');
    if (target.startsWith('/v1/cluster')) return json(200, cluster);
    return json(200, target.includes('/members') ? members(['n1'], ['n2']) : { ...node('n3', state), epoch: 5 });
  }, command.split(' ')).finally(() => clock.mockRestore());
  expect(err).toContain('s1 to n2: 512.0 MiB of 4.0 GiB, ETA 1m05s');
  expect(err).not.toMatch(/s2 to|no recent progress/);
});

describe('shards transfer-leader', () => {
  const args = ['shards', 'transfer-leader', 's1', '--to', 'n2'];

  test('prints the new leader', async () => {
    const { exit, out, requests } = await runAgainst(() => json(200, { id: 's1', leader: 'n2', term: 4 }), args);
    expect([exit, out]).toEqual([0, 's1  leader n2  term 4\n']);
    expect(summarize(requests)).toEqual(['POST /v1/admin/shards/s1/transfer-leader {"to":"n2"}']);
  });

  test('exits with 1 and a hint for a non-member', async () => {
    const rejected = problem(400, 'invalid_argument', 'to: n2 is no voting member of s1');
    const { exit, out, err } = await runAgainst(() => rejected, args);
    expect([exit, out, err]).toEqual([
      1,
      '',
      "quorate: to: n2 is no voting member of s1; see 'quorate shards members s1' for eligible nodes\n",
    ]);
  });
});

test('prefers the general hint when the cluster is unreachable', async () => {
  const gone = await fakeNode(() => json(200, {}));
  await gone.close();
  const { exit, err } = await runInProcess(['nodes', 'add', 'h:1', '--endpoints', gone.url, '--timeout', '300ms']);
  expect([exit, err]).toEqual([
    1,
    expect.stringMatching(/ECONNREFUSED.*; check --endpoints, or start a cluster with 'quorate dev'/),
  ]);
});
