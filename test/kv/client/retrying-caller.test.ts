/** Retry safety, backoff and deadlines. */
import { describe, expect, test } from 'vitest';
import { NotSent, OutcomeUnknown, QuorateError } from '../../../src/kv/client/index.ts';
import { fixture, json, problem, type Reply, raw, stored } from './fake-cluster.ts';

const FAILURES: Readonly<Record<string, () => Reply>> = {
  'connection refused': () => new NotSent('connect ECONNREFUSED'),
  'connection reset': () => new Error('read ECONNRESET'),
  'no response': () => ({ hang: true }),
  '503 no_leader': () => problem(503, 'no_leader', {}, { 'retry-after': '1' }),
  '503 slot_moving': () => problem(503, 'slot_moving', {}, { 'retry-after': '1' }),
  '503 unavailable': () => problem(503, 'unavailable', {}, { 'retry-after': '1' }),
  '429 overloaded': () => problem(429, 'overloaded', {}, { 'retry-after': '1' }),
  '421 wrong_shard': () => problem(421, 'wrong_shard'),
  '504 outcome_unknown': () => problem(504, 'outcome_unknown'),
  '500 internal': () => problem(500, 'internal'),
  '502 of a gateway': () => ({ status: 502, headers: {}, body: Buffer.from('<html>') }),
};

const DEFINITE = [
  'connection refused',
  '503 no_leader',
  '503 slot_moving',
  '503 unavailable',
  '429 overloaded',
  '421 wrong_shard',
];

/** Fails the first attempt and reports whether the client retried or gave up. */
async function outcome(failure: string, run: (client: ReturnType<typeof fixture>['client']) => Promise<unknown>) {
  const make = FAILURES[failure];
  if (make === undefined) throw new Error(`no failure ${failure}`);
  const { client, calls } = fixture((request, index) => {
    if (index === 0) return make();
    return request.method === 'GET' ? raw('v') : request.method === 'PUT' ? stored() : json(200, { revision: '8' });
  });
  try {
    await run(client);
    return calls().length === 2 ? 'retried' : `done after ${calls().length}`;
  } catch (error) {
    return error instanceof OutcomeUnknown ? 'unknown' : `thrown: ${error}`;
  }
}

test('reports the server error rather than a final timeout', async () => {
  const { client } = fixture((_request, index) => (index === 0 ? problem(503, 'no_leader') : { hang: true }));
  await expect(client.get('k')).rejects.toMatchObject({
    code: 'no_leader',
    detail: 'detail of no_leader (reported by http://a:1)',
  });
});

describe('after one failed attempt', () => {
  test.each(Object.keys(FAILURES))('retries a read: %s', async (failure) => {
    expect(await outcome(failure, (client) => client.get('k'))).toBe('retried');
  });

  test.each(Object.keys(FAILURES))('retries a write with an idempotency key: %s', async (failure) => {
    expect(await outcome(failure, (client) => client.put('k', 'v'))).toBe('retried');
    expect(await outcome(failure, (client) => client.delete('k'))).toBe('retried');
  });

  test.each(Object.keys(FAILURES))('retries a write conditional on a revision: %s', async (failure) => {
    expect(await outcome(failure, (client) => client.put('k', 'v', { idempotencyKey: false, ifMatch: '5' }))).toBe(
      'retried',
    );
  });

  test.each(Object.keys(FAILURES))('retries an unprotected write only if it was not applied: %s', async (failure) => {
    const expected = DEFINITE.includes(failure) ? 'retried' : 'unknown';
    expect(await outcome(failure, (client) => client.put('k', 'v', { idempotencyKey: false }))).toBe(expected);
    // These conditions can become true again, so they do not make a retry safe.
    expect(await outcome(failure, (client) => client.put('k', 'v', { idempotencyKey: false, ifMatch: '*' }))).toBe(
      expected,
    );
    expect(await outcome(failure, (client) => client.put('k', 'v', { idempotencyKey: false, ifNoneMatch: '*' }))).toBe(
      expected,
    );
  });

  const NODE = { id: 'n4', http: 'h:1', peer: 'h:2', labels: {}, state: 'healthy', since: 'now' };
  const MEMBERS = { id: 's1', members: ['n1'], joining: ['n4'], leaving: [], waits_for: 'n4 is being filled' };

  type Client = ReturnType<typeof fixture>['client'];
  const ADMINISTRATION: Readonly<Record<string, { readonly run: (client: Client) => Promise<unknown>; body: object }>> =
    {
      addNode: { run: (client) => client.admin.addNode('h:2'), body: NODE },
      removeNode: { run: (client) => client.admin.removeNode('n4'), body: NODE },
      transferLeader: { run: (client) => client.admin.transferLeader('s1', 'n2'), body: { leader: 'n2', term: 3 } },
      changeMembers: { run: (client) => client.admin.changeMembers('s1', { add: ['n4'] }), body: MEMBERS },
      changeSettings: {
        run: (client) => client.admin.changeSettings({ rebuildAfter: '10m' }),
        body: { rebuild_after: '10m' },
      },
    };

  /** `retried` means that an identical request was sent again. */
  async function afterOne(failure: () => Reply, call: string): Promise<string> {
    const { run, body } = ADMINISTRATION[call]!;
    const { client, sent } = fixture((_, index) => (index === 0 ? failure() : json(200, body)));
    const end = await run(client).then(
      () => 'done',
      (error: unknown) => (error instanceof OutcomeUnknown ? 'unknown' : `thrown: ${error}`),
    );
    const [first, ...again] = sent.map(({ method, url, body: bytes }) => `${method} ${new URL(url).pathname} ${bytes}`);
    expect(again).toEqual(again.map(() => first));
    return end === 'done' && again.length === 1 ? 'retried' : end;
  }

  test.each(Object.entries(FAILURES))('retries idempotent admin calls: %s', async (_, failure) => {
    for (const call of ['addNode', 'removeNode', 'transferLeader', 'changeSettings'])
      expect(await afterOne(failure, call)).toBe('retried');
  });

  test.each(Object.entries(FAILURES))(
    'retries a membership change only if it was not applied: %s',
    async (name, failure) => {
      expect(await afterOne(failure, 'changeMembers')).toBe(DEFINITE.includes(name) ? 'retried' : 'unknown');
    },
  );

  test('reports an unknown outcome when a retried removal finds no node', async () => {
    const { client } = fixture((_, index) => (index === 0 ? new Error('read ECONNRESET') : problem(404, 'not_found')));
    await expect(client.admin.removeNode('n4')).rejects.toBeInstanceOf(OutcomeUnknown);
  });

  test.each(Object.entries(FAILURES))('retries a dry run: %s', async (_, failure) => {
    const plan = json(200, { id: 'p1', state: 'planned', moves: [] });
    const asks: readonly ((client: Client) => Promise<unknown>)[] = [
      (client) => client.admin.reshard({ shards: 3, dryRun: true }),
      (client) => client.admin.move({ slots: '5', to: 's2', dryRun: true }),
      (client) => client.admin.balance({ dryRun: true }),
    ];
    for (const ask of asks) {
      const { client } = fixture((_request, index) => (index === 0 ? failure() : plan));
      await expect(ask(client)).resolves.toMatchObject({ state: 'planned' });
    }
  });

  test('does not start a reshard twice', async () => {
    const { client, sent } = fixture(() => new Error('read ECONNRESET'));
    await expect(client.admin.reshard({ shards: 3 })).rejects.toBeInstanceOf(OutcomeUnknown);
    expect(sent).toHaveLength(1);
  });
});

test('sends a reshard to another node after a connect timeout', async () => {
  const { client, sent, clock } = fixture(({ timeoutMs, connectMs = timeoutMs }, index) => {
    if (index > 0) return json(202, { id: 'p1', state: 'running', moves: [] });
    clock.nowMs += connectMs;
    return new NotSent(`no connection within ${connectMs} ms`);
  });
  await expect(client.admin.reshard({ shards: 3 })).resolves.toMatchObject({ id: 'p1' });
  expect(sent).toHaveLength(2);
  const [first, second] = sent.map(({ url }) => Number(/timeout=(\d+)ms/.exec(url)?.[1]));
  expect(first).toBeGreaterThan(9_000);
  expect(second).toBeLessThan(7_000);
});

describe('retries', () => {
  test('use the same idempotency key, query and body', async () => {
    const { client, calls } = fixture((_, index) => (index < 6 ? { hang: true } : stored()), { timeoutMs: 60_000 });
    await expect(client.put('a/b', 'value', { ttl: '5m', timeoutMs: 300_000 })).resolves.toMatchObject({
      revision: '7',
    });
    const key = calls()[0]?.headers['Idempotency-Key'];
    expect(key).toMatch(/^[0-9a-f]{32}$/);
    for (const { method, url, headers, body } of calls()) {
      expect({ method, target: url.slice('http://a:1'.length), headers, body }).toEqual({
        method: 'PUT',
        target: calls()[0]?.url.slice('http://a:1'.length),
        headers: { 'Content-Type': 'application/octet-stream', 'Idempotency-Key': key, 'X-Quorate-Cluster': 'c' },
        body: Buffer.from('value'),
      });
    }
  });

  test('use a new idempotency key per call, determined by the seed', async () => {
    const keys = async () => {
      const { client, calls } = fixture(() => stored());
      await client.put('k', '1');
      await client.put('k', '1');
      return calls().map((request) => request.headers['Idempotency-Key']);
    };
    const [first, second] = await keys();
    expect(first).not.toBe(second);
    expect(await keys()).toEqual([first, second]);
  });

  test('use a caller-provided idempotency key', async () => {
    const { client, calls } = fixture((_, index) => (index === 0 ? problem(503, 'no_leader') : stored()));
    await client.put('k', '1', { idempotencyKey: 'order-17' });
    expect(calls().map((request) => request.headers['Idempotency-Key'])).toEqual(['order-17', 'order-17']);
  });

  test('switch nodes and avoid the unreachable one', async () => {
    const { client, sent } = fixture((request) =>
      request.url.startsWith('http://a:1') ? new NotSent('connect ECONNREFUSED') : raw('v'),
    );
    for (let i = 0; i < 6; i++) await client.get('k');
    const toA = sent.filter((request) => request.url.startsWith('http://a:1'));
    expect(toA).toHaveLength(1);
    expect(sent).toHaveLength(7);
  });

  test('stop before a write attempt that would time out', async () => {
    const { client, clock } = fixture(({ timeoutMs }) => {
      // The server takes 300 ms to reject; a shorter attempt times out.
      if (timeoutMs < 300) return { hang: true };
      clock.nowMs += 300;
      return problem(503, 'no_leader');
    });
    const ends: unknown[] = [];
    for (let timeoutMs = 1_000; timeoutMs < 4_000; timeoutMs += 50) {
      ends.push(await client.put('k', 'v', { timeoutMs }).catch((error: unknown) => error));
    }
    for (const end of ends) {
      expect(end).not.toBeInstanceOf(OutcomeUnknown);
      expect(end).toMatchObject({ code: 'no_leader' });
    }
  });

  test('back off with jitter until the deadline', async () => {
    const times: number[] = [];
    const { client, clock } = fixture(() => {
      times.push(clock.nowMs);
      return problem(503, 'no_leader', { shard: 's1' });
    });
    const error = await client.put('k', 'v', { timeoutMs: 5_000 }).catch((thrown: unknown) => thrown);
    // Definitely not applied.
    expect(error).toBeInstanceOf(QuorateError);
    expect(error).not.toBeInstanceOf(OutcomeUnknown);
    expect(error).toMatchObject({ code: 'no_leader', status: 503, problem: { shard: 's1' } });
    expect(clock.nowMs).toBeLessThanOrEqual(5_000);
    const gaps = times.slice(1).map((time, i) => time - (times[i] ?? 0));
    expect(gaps[0]).toBeLessThanOrEqual(40);
    for (const gap of gaps) expect(gap).toBeLessThanOrEqual(1_000);
    expect(gaps.at(-1)).toBeGreaterThanOrEqual(500);
  });

  test('honor Retry-After unless it exceeds the deadline', async () => {
    const wait = fixture((_, index) =>
      index === 0 ? problem(429, 'overloaded', {}, { 'retry-after': '2' }) : stored(),
    );
    await wait.client.put('k', 'v');
    expect(wait.clock.nowMs).toBeGreaterThanOrEqual(2_000);

    const stop = fixture(() => problem(429, 'overloaded', {}, { 'retry-after': '20' }));
    await expect(stop.client.put('k', 'v')).rejects.toMatchObject({ code: 'overloaded' });
    expect(stop.calls()).toHaveLength(1);
  });

  test('leave time for other nodes when one hangs', async () => {
    const { client, calls, clock } = fixture((_, index) => (index === 0 ? { hang: true } : raw('v')));
    await client.get('k');
    expect(calls()).toHaveLength(2);
    expect(clock.nowMs).toBeLessThan(5_000);
  });

  test('give the server a shorter timeout than the client', async () => {
    const { client, calls } = fixture(() => raw('v'));
    await client.get('k');
    const request = calls()[0];
    const serverMs = Number(/timeout=(\d+)ms/.exec(request?.url ?? '')?.[1]);
    expect(serverMs).toBeGreaterThan(0);
    expect(serverMs).toBeLessThan(request?.timeoutMs ?? 0);
  });

  test('stop early with failFast only if no node is reachable', async () => {
    const gone = fixture(() => new NotSent('connect ECONNREFUSED'), { failFast: true });
    await expect(gone.client.put('k', 'v')).rejects.toMatchObject({ code: 'unavailable', status: 0 });
    expect(gone.calls()).toHaveLength(6);
    const lead = fixture(
      (_, index) => (index > 20 ? stored() : index % 5 === 4 ? problem(503, 'no_leader') : new NotSent('')),
      {
        failFast: true,
        timeoutMs: 60_000,
      },
    );
    await expect(lead.client.put('k', 'v')).resolves.toMatchObject({ revision: '7' });
  });

  test('are limited for status 500', async () => {
    const { client, calls } = fixture(() => problem(500, 'internal'));
    await expect(client.get('k')).rejects.toMatchObject({ code: 'internal', status: 500 });
    expect(calls()).toHaveLength(3);
    await expect(client.put('k', 'v')).rejects.toBeInstanceOf(OutcomeUnknown);
  });
});

describe('after an attempt that may have been applied', () => {
  const firstLost = (then: Reply) => (_: unknown, index: number) => (index === 0 ? new Error('reset') : then);

  test('later failures end in OutcomeUnknown with the idempotency key', async () => {
    const { client } = fixture(firstLost(problem(503, 'no_leader')));
    const error = await client.put('k', 'v', { idempotencyKey: 'mine' }).catch((thrown: unknown) => thrown);
    expect(error).toBeInstanceOf(OutcomeUnknown);
    expect(error).toMatchObject({ code: 'outcome_unknown', status: 504, idempotencyKey: 'mine' });
  });

  test('not_a_number is not final, because the first attempt may still succeed', async () => {
    const { client } = fixture(firstLost(problem(409, 'not_a_number')));
    await expect(client.txn().incr('k').commit()).rejects.toBeInstanceOf(OutcomeUnknown);
  });

  test('412 is final only with an idempotency key', async () => {
    const keyed = fixture(firstLost(problem(412, 'precondition_failed', {}, { etag: '"9"' })));
    await expect(keyed.client.put('k', 'v', { ifMatch: '5' })).rejects.toMatchObject({
      code: 'precondition_failed',
      problem: { revision: '9' },
    });
    const bare = fixture(firstLost(problem(412, 'precondition_failed', {}, { etag: '"9"' })));
    await expect(bare.client.put('k', 'v', { ifMatch: '5', idempotencyKey: false })).rejects.toBeInstanceOf(
      OutcomeUnknown,
    );
  });

  test('404 to a DELETE is final only with an idempotency key', async () => {
    const keyed = fixture(firstLost(problem(404, 'key_not_found')));
    await expect(keyed.client.delete('k')).resolves.toBeNull();
    const bare = fixture(firstLost(problem(404, 'key_not_found')));
    await expect(bare.client.delete('k', { ifMatch: '5', idempotencyKey: false })).rejects.toBeInstanceOf(
      OutcomeUnknown,
    );
  });

  test.each([404, 412])('%i from a proxy leaves the outcome unknown', async (status) => {
    const { client } = fixture(firstLost({ status, headers: {}, body: Buffer.from('404 page not found') }));
    await expect(client.put('k', 'v')).rejects.toBeInstanceOf(OutcomeUnknown);
    await expect(client.put('k', 'v')).rejects.toMatchObject({ code: 'internal', status });
  });

  test('a read never ends in OutcomeUnknown', async () => {
    const { client } = fixture(() => problem(504, 'outcome_unknown'));
    const error = await client.get('k').catch((thrown: unknown) => thrown);
    expect(error).not.toBeInstanceOf(OutcomeUnknown);
    expect(error).toMatchObject({ code: 'unavailable' });
  });
});

test.each([
  [400, 'invalid_argument'],
  [409, 'conflict'],
  [412, 'precondition_failed'],
  [413, 'value_too_large'],
  [414, 'key_too_large'],
])('does not retry %i %s', async (status, code) => {
  const { client, calls } = fixture(() => problem(status, code));
  await expect(client.put('k', 'v')).rejects.toMatchObject({ code, status, detail: `detail of ${code}` });
  expect(calls()).toHaveLength(1);
});

test('identifies a response that is not from a node', async () => {
  const { client } = fixture(() => ({ status: 404, headers: {}, body: Buffer.from('<html>') }));
  await expect(client.get('k')).rejects.toThrow(/unexpected status 404 from http:\/\/[abc]:\d: is it a Quorate node\?/);
});

test('extends the attempt timeout for a slow transfer', async () => {
  const slow = (tookMs: number, reply: ReturnType<typeof raw>) =>
    fixture(({ timeoutMs }) => (timeoutMs < tookMs ? { hang: true } : reply), { direct: false });
  // 4 MiB, the size of a page, at 2 Mbit/s.
  const page = slow(17_000, json(200, { items: [] }) as never);
  expect(await page.client.listPage({ timeoutMs: 120_000 })).toEqual({ items: [], cursor: null });
  const value = slow(17_000, raw('v'));
  expect((await value.client.get('k', { timeoutMs: 120_000 }))?.value.toString()).toBe('v');
});

describe('after a one-hour host suspend', () => {
  const slept = (failure: () => Reply) => {
    const world = fixture((_request, index) => {
      if (index > 0) return stored();
      world.clock.suspendedMs = 3_600_000;
      return failure();
    });
    return world;
  };

  test('does not retry a write that may have been applied', async () => {
    const { client, calls } = slept(() => new Error('read ECONNRESET'));
    const error = await client.put('k', 'v').catch((thrown: unknown) => thrown);
    expect(error).toBeInstanceOf(OutcomeUnknown);
    // The expired key is not offered for a manual retry either.
    expect(error).toMatchObject({ idempotencyKey: null, retryable: false });
    expect(calls()).toHaveLength(1);
  });

  test('retries a write that was not applied', async () => {
    const { client } = slept(() => new NotSent('connect EHOSTUNREACH'));
    expect(await client.put('k', 'v')).toMatchObject({ revision: '7' });
  });
});

describe('after a process pause beyond the deadline', () => {
  const stopped = (pauseMs: number, failure: () => Reply) => {
    const world = fixture((_request, index) => {
      if (index > 0) return stored();
      world.clock.pauseMs = pauseMs;
      return failure();
    });
    return world;
  };

  test('does not retry a write that may have been applied', async () => {
    const { client, calls } = stopped(900_000, () => new Error('read ECONNRESET'));
    const error = await client.put('k', 'v').catch((thrown: unknown) => thrown);
    expect(calls()).toHaveLength(1);
    expect(error).toBeInstanceOf(OutcomeUnknown);
    expect(error).toMatchObject({ idempotencyKey: null, retryable: false });
  });

  test('keeps the idempotency key after a short pause', async () => {
    const { client } = stopped(20_000, () => new Error('read ECONNRESET'));
    const error = await client.put('k', 'v', { idempotencyKey: 'mine' }).catch((thrown: unknown) => thrown);
    expect(error).toMatchObject({ code: 'outcome_unknown', idempotencyKey: 'mine' });
  });

  test('does not retry a write that was not applied', async () => {
    const { client, calls } = stopped(20_000, () => new NotSent('connect ECONNREFUSED'));
    const error = await client.put('k', 'v').catch((thrown: unknown) => thrown);
    expect(calls()).toHaveLength(1);
    expect(error).not.toBeInstanceOf(OutcomeUnknown);
    expect(error).toMatchObject({ code: 'unavailable', status: 0 });
  });
});

const plan = { id: 'p1', state: 'planned', created: 'x', moves: [] };

test.each([0, 0.3, 0.6, 0.9])('completes a dry run with one node down and one hung (%d)', async (turn) => {
  const { client, clock } = fixture(
    ({ url }) => {
      if (url.startsWith('http://n1')) return new NotSent('refused');
      return url.startsWith('http://n2') ? { hang: true } : json(200, plan);
    },
    {
      endpoints: ['http://n1:1', 'http://n2:1', 'http://n3:1', 'http://n4:1'],
      direct: false,
      random: { next: () => turn },
    },
  );
  expect(await client.admin.reshard({ shards: 3, dryRun: true })).toEqual(plan);
  expect(clock.nowMs).toBeLessThan(10_000);
});

test.each([5_000, 7_000, 8_500])('a write waits for a leader elected after %i ms', async (electedMs) => {
  const { client, clock } = fixture(({ url, timeoutMs }) => {
    const serverMs = Number(/timeout=(\d+)ms/.exec(url)![1]);
    const waitMs = Math.max(0, electedMs - clock.nowMs);
    if (Math.min(waitMs, serverMs) > timeoutMs) return { hang: true };
    clock.nowMs += Math.min(waitMs, serverMs);
    return waitMs <= serverMs ? stored() : problem(503, 'no_leader');
  });
  expect(await client.put('k', 'v')).toMatchObject({ revision: '7' });
});

test('completes a dry run when slot statistics take 3 s', async () => {
  const statisticsMs = 3_000;
  const { client, clock } = fixture(({ url }) => {
    // The node spends at most half of the timeout on statistics.
    const budgetMs = Number(/timeout=(\d+)ms/.exec(url)![1]) / 2;
    clock.nowMs += Math.min(statisticsMs, budgetMs);
    return budgetMs < statisticsMs ? problem(503, 'unavailable') : json(200, { id: 'p1', state: 'planned', moves: [] });
  });
  expect(await client.admin.reshard({ shards: 2, by: 'bytes', dryRun: true })).toMatchObject({ state: 'planned' });
});
