/** What an attempt that its caller aborted says about a node. */
import { expect, it } from 'vitest';
import { abortable } from '../../../src/kv/client/abort.ts';
import { type HttpSend, QuorateClient } from '../../../src/kv/client/index.ts';
import { SimClock, SimScheduler } from '../../support/clock.ts';
import { json, raw } from './fake-cluster.ts';

const FOUND = { status: 200, value: 'v', encoding: 'utf8', content_type: '', revision: '1', version: 1, shard: 's1' };

/** Three nodes that respond after 10 ms. `a` leads the only shard, and can be paused. */
function setUp() {
  const scheduler = new SimScheduler();
  const sleep = (delayMs: number) => new Promise<void>((resolve) => scheduler.after(delayMs, resolve));
  const world = { isPaused: false, hosts: [] as string[] };
  const respond: HttpSend = async ({ url, body, timeoutMs }) => {
    const { hostname, pathname } = new URL(url);
    if (world.isPaused && hostname === 'a') return sleep(timeoutMs).then(() => Promise.reject(new Error('timed out')));
    await sleep(10);
    if (pathname.startsWith('/v1/kv/')) return raw('v');
    const nodes = ['a', 'b', 'c'].map((id) => ({ id, http: id }));
    const shards = [{ id: 's1', slots: '0-16383', leader: 'a' }];
    const results = body && JSON.parse(String(body)).ops?.map(() => FOUND);
    return json(200, { epoch: 1, nodes, shards, items: [], results }, { 'x-quorate-cluster': 'c' });
  };
  const client = new QuorateClient({
    endpoints: ['http://a', 'http://b', 'http://c'],
    clock: new SimClock(scheduler),
    send(request) {
      if (request.url.includes('/v1/kv')) world.hosts.push(new URL(request.url).hostname);
      return abortable(respond(request), request.signal);
    },
  });
  const within = (limitMs: number): AbortSignal => {
    const controller = new AbortController();
    scheduler.after(limitMs, () => controller.abort());
    return controller.signal;
  };
  async function run(script: () => Promise<void>): Promise<void> {
    let isRunning = true;
    const done = client.admin
      .cluster()
      .then(script)
      .finally(() => (isRunning = false));
    await Promise.all([done, scheduler.runWhile(() => isRunning, 1_000_000)]);
  }
  return { client, world, sleep, within, run };
}

const CALLS: Record<string, (client: QuorateClient, signal: AbortSignal) => Promise<unknown>> = {
  get: (client, signal) => client.get('k', { signal }),
  coalesced: (client, signal) => Promise.all(['k', 'l', 'm'].map((key) => client.get(key, { signal }))),
  list: (client, signal) => client.listPage({ signal }),
  admin: (client, signal) => client.admin.cluster({ signal }),
};

it.each(Object.keys(CALLS).flatMap((name) => [[name, 2_000, 1] as const, [name, 40, 3] as const]))(
  'gets away from a paused node: %s with a signal of %i ms',
  async (name, limitMs, expected) => {
    const { client, world, sleep, within, run } = setUp();
    let failures = 0;
    await run(async () => {
      world.isPaused = true;
      for (let i = 0; i < 40; i++)
        await CALLS[name]!(client, within(limitMs)).then(
          () => sleep(900),
          () => failures++,
        );
    });
    expect(failures).toBeLessThanOrEqual(expected);
  },
);

it('returns to the node once it responds again', async () => {
  const { client, world, sleep, within, run } = setUp();
  await run(async () => {
    world.isPaused = true;
    await client.get('k', { signal: within(500) }).catch(() => {});
    world.isPaused = false;
    for (let i = 0; i < 5; i++) await client.get('k').then(() => sleep(500));
  });
  expect(world.hosts.at(-1)).toBe('a');
});

it('does not blame a healthy node for early aborts', { tags: 'slow' }, async () => {
  const { client, world, sleep, within, run } = setUp();
  await run(async () => {
    for (let i = 0; i < 50; i++) {
      const eager = Array.from({ length: 50 }, () => client.get('k', { consistency: 'stale', signal: within(5) }));
      await Promise.allSettled(eager);
      await sleep(1_000);
      await client.get('k');
    }
  });
  expect(new Set(world.hosts)).toEqual(new Set(['a']));
});
