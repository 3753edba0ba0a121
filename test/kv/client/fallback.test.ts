/** A client with `direct: 'fallback'`, when its endpoints stop working. */
import { expect, it, onTestFinished } from 'vitest';
import { type HttpRequest, QuorateClient } from '../../../src/kv/client/index.ts';
import { NotSent } from '../../../src/kv/client/transport/http-send.ts';
import { SimClock, SimScheduler } from '../../support/clock.ts';
import { json, problem, raw } from './fake-cluster.ts';

/** What responds at an address: a node of cluster `a` or `b`, or one that has been removed from `a`. */
type Host = 'a' | 'b' | 'removed';

function setUp(endpoint: string, hosts: Record<string, Host>, nodes: string[]) {
  const scheduler = new SimScheduler();
  const world = { hosts, nodes, epoch: 1, sent: [] as HttpRequest[] };
  const client = new QuorateClient({
    endpoints: [endpoint],
    token: 'secret',
    direct: 'fallback',
    failFast: true,
    clock: new SimClock(scheduler),
    async send(request) {
      world.sent.push(request);
      const { hostname, pathname } = new URL(request.url);
      // The other nodes are far away, so their probes take longer than several failures of the endpoint.
      if (!request.url.startsWith(endpoint)) await new Promise<void>((resolve) => scheduler.after(500, resolve));
      const host = world.hosts[hostname];
      if (host === undefined) throw new NotSent('connection refused');
      const cluster = host === 'b' ? 'b' : 'a';
      const headers = { 'x-quorate-cluster': cluster };
      if (pathname === '/livez') return json(200, {}, headers);
      if (host === 'removed') return problem(503, 'unavailable', {}, headers);
      if ((request.headers['X-Quorate-Cluster'] ?? cluster) !== cluster)
        return problem(421, 'wrong_cluster', {}, headers);
      const view = { epoch: world.epoch, nodes: world.nodes.map((id) => ({ id, http: id })), shards: [] };
      if (pathname === '/v1/routing') return json(200, view, headers);
      return { ...raw(hostname), headers: { ...raw('').headers, ...headers } };
    },
  });
  onTestFinished(() => client.close());
  return {
    world,
    /** Resolves to the host that responded, or to the code of the error. */
    async read() {
      let result: string | undefined;
      void client.get('k').then(
        (found) => (result = String(found!.value)),
        ({ code }) => (result = code),
      );
      while (result === undefined) await scheduler.runFor(50);
      return result;
    },
    idle: () => scheduler.runFor(10_000),
    tokenOrigins: () => [
      ...new Set(world.sent.flatMap(({ url, headers }) => ('Authorization' in headers ? new URL(url).origin : []))),
    ],
  };
}

it.each([
  ['stopped', {}],
  ['still running', { n1: 'removed' }],
  ['taken over by another cluster', { n1: 'b' }],
] as const)('follows an idle replacement of every node, with the first one %s', async (_, former) => {
  const { world, read, idle } = setUp('http://n1', { n1: 'a' }, ['n1']);
  expect(await read()).toBe('n1');
  for (const [old, next] of [
    ['n1', 'n2'],
    ['n2', 'n3'],
  ] as const) {
    Object.assign(world, { epoch: world.epoch + 1, nodes: [old, next], hosts: { ...former, [old]: 'a', [next]: 'a' } });
    await idle();
    Object.assign(world, { epoch: world.epoch + 1, nodes: [next], hosts: { ...former, [next]: 'a' } });
    await idle();
    await idle();
  }
  expect(await read()).toBe('n3');
});

it('contacts no other node while the endpoint works, and completes the call during which it fails', async () => {
  const { world, read, idle } = setUp('http://lb', { lb: 'a', n1: 'a' }, ['n1']);
  await read();
  await idle();
  expect(world.sent.filter(({ url }) => !url.startsWith('http://lb/'))).toEqual([]);
  world.hosts = { n1: 'a' };
  expect(await read()).toBe('n1');
});

it('sends no token to an advertised address that is unreachable or in another cluster', async () => {
  const { world, read, idle, tokenOrigins } = setUp('http://lb', { lb: 'a' }, ['n1', 'n2']);
  await read();
  await idle();
  world.hosts = { n2: 'b' };
  expect(await read()).toBe('unavailable');
  world.hosts = { lb: 'a', n2: 'b' };
  expect(await read()).toBe('lb');
  expect(tokenOrigins()).toEqual(['http://lb']);
});

it('keeps to HTTPS behind a load balancer that ends TLS', async () => {
  const { world, read, idle } = setUp('https://lb', { lb: 'a' }, ['n1']);
  await read();
  await idle();
  world.hosts = { n1: 'a' };
  await read();
  expect([...new Set(world.sent.map(({ url }) => new URL(url).origin))]).toEqual(['https://lb', 'https://n1']);
});

it('stops bypassing a load balancer that has been pointed at another cluster', async () => {
  const { world, read, idle } = setUp('http://lb', { lb: 'a' }, ['n1']);
  await read();
  await idle();
  world.hosts = { n1: 'a' };
  expect(await read()).toBe('n1');
  world.hosts = { lb: 'b', n1: 'a' };
  await idle();
  await idle();
  expect([await read(), await read()]).toEqual(['lb', 'lb']);
});

it('reports an endpoint that has never worked', async () => {
  const { world, read } = setUp('http://n1', { n1: 'removed', n2: 'a' }, ['n2']);
  expect(await read()).toBe('unavailable');
  expect(world.sent.filter(({ url }) => !url.startsWith('http://n1/'))).toEqual([]);
});
