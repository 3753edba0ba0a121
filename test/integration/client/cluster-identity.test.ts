/** The client when another cluster appears at its addresses. */
import { beforeEach, describe, expect, it } from 'vitest';
import { type HttpRequest, LockLost, QuorateClient, type QuorateClientOptions } from '../../../src/kv/client/index.ts';
import { SimClock } from '../../support/clock.ts';
import { SimCluster } from '../../support/sim-cluster.ts';

const NODES = ['n1', 'n2', 'n3'];
let a: SimCluster;
let b: SimCluster;
/** Decides which cluster gets a request. Null drops it. */
let route: (host: string, request: HttpRequest) => SimCluster | null;
let sentToB: HttpRequest[];
let turn = 0;

beforeEach(async () => {
  a = await SimCluster.healthy({ nodes: 3, shards: 2 });
  b = await SimCluster.healthy({ nodes: 3, shards: 1, seed: 2, scheduler: a.scheduler });
  route = () => a;
  sentToB = [];
});

const sleep = (delayMs: number) => new Promise<void>((resolve) => a.scheduler.after(delayMs, resolve));
const idOf = (cluster: SimCluster) => cluster.node('n1').kv.clusterId()!;
const play = (script: () => Promise<void>) => () => a.settle(script(), 200_000);

/** The host `lb` stands for a load balancer. */
function connect(hosts = NODES, options: Partial<QuorateClientOptions> = {}): QuorateClient {
  return new QuorateClient({
    endpoints: hosts.map((host) => `http://${host}`),
    clock: new SimClock(a.scheduler),
    random: a.random.fork(`client ${a.random.next()}`),
    send(request) {
      const url = request.url.replace('//lb', () => `//${NODES[turn++ % 3]}`);
      const cluster = route(new URL(url).hostname, request);
      if (cluster === b) sentToB.push(request);
      return (
        cluster?.http.send({ ...request, url }) ??
        sleep(request.timeoutMs).then(() => Promise.reject(new Error('timed out')))
      );
    },
    ...options,
  });
}

async function connected(...args: Parameters<typeof connect>): Promise<QuorateClient> {
  const client = connect(...args);
  await client.put('k', 'a');
  await sleep(100);
  return client;
}

async function keysIn(cluster: SimCluster): Promise<string[]> {
  const client = cluster.http.client({ endpoints: ['http://n2'], timeoutMs: 10_000, direct: false, random: a.random });
  return (await client.listPage()).items.map(({ key }) => String(key));
}

/** Makes A unreachable, and puts B at all its addresses. */
function replace(): void {
  route = () => b;
  for (const id of NODES) a.kill(id);
}

describe('one address is taken over', () => {
  it.each([
    ['a discovered address', ['n2'], true],
    ['one of the endpoints', NODES, true],
    ['one of the endpoints, without direct routing', NODES, false],
    ['the only endpoint', ['n1'], true],
    ['a node behind a load balancer', ['lb'], false],
  ])('keeps writing to its cluster: %s', { tags: 'slow' }, (_, hosts, direct) =>
    play(async () => {
      const client = await connected(hosts, { direct });
      route = (host) => (host === 'n1' ? b : a);
      a.kill('n1');
      for (let i = 0; i < 60; i++) await Promise.all([client.put(`k${i}`, 'v'), client.listPage(), sleep(200)]);
      expect(await keysIn(b)).toEqual([]);
      expect(await keysIn(a)).toHaveLength(61);
    })(),
  );

  it(
    'waits while the other endpoints are unreachable, and sends only probes to the address',
    { tags: 'slow' },
    play(async () => {
      const client = await connected(NODES, { token: 'secret', direct: false });
      route = (host) => (host === 'n1' ? b : a);
      for (let i = 0; i < 60; i++) await Promise.all([client.put('k', 'v'), sleep(500)]);
      expect(sentToB.filter(({ headers }) => 'Authorization' in headers)).toHaveLength(1);
      route = (host) => (host === 'n1' ? b : null);
      await expect(client.put('k', 'v', { timeoutMs: 60_000 })).rejects.toThrow();
      route = (host) => (host === 'n1' ? b : a);
      await client.put('k', 'v');
      expect(await keysIn(b)).toEqual([]);
    }),
  );

  it(
    'reports an outage of the other nodes as unavailable',
    { tags: 'slow' },
    play(async () => {
      const client = await connected();
      route = (host) => (host === 'n1' ? b : a);
      for (const id of NODES) a.kill(id);
      await expect(client.get('k', { timeoutMs: 3_000 })).rejects.toMatchObject({ code: 'unavailable' });
    }),
  );

  it(
    'stays without direct routing while the nodes other than its only endpoint respond',
    { tags: 'slow' },
    play(async () => {
      const client = await connected(['n1:80'], { direct: false, timeoutMs: 20_000 });
      for (let i = 0; i < 3; i++) await Promise.all([client.get('k'), sleep(1_000)]);
      route = (host) => (host === 'n1' ? b : a);
      await expect(client.put('k', 'v')).rejects.toMatchObject({ code: 'wrong_cluster' });
      expect(await keysIn(b)).toEqual([]);
    }),
  );

  it(
    'corrects a choice that it made while most endpoints were silent',
    { tags: 'slow' },
    play(async () => {
      route = (host) => (host === 'n1' ? b : null);
      const client = connect();
      await client.get('k');
      route = (host) => (host === 'n1' ? b : a);
      for (let i = 0; i < 10; i++) await Promise.all([client.get('k'), sleep(500)]);
      expect(client.clusterId).toBe(idOf(a));
    }),
  );

  it(
    'does not send the first call to an endpoint that is silent',
    play(async () => {
      route = (host) => (host === 'n1' ? null : a);
      const startMs = a.scheduler.nowMs;
      for (let i = 0; i < 10; i++) await connect().put('k', 'v');
      expect(a.scheduler.nowMs - startMs).toBeLessThan(2_000);
    }),
  );

  it(
    'makes a new client choose the majority, and fail without one',
    play(async () => {
      route = (host) => (host === 'n1' ? b : a);
      for (let i = 0; i < 10; i++) await connect().put('k', 'v');
      await expect(connect(['n1', 'n2']).put('k', 'v')).rejects.toMatchObject({ code: 'wrong_cluster' });
      await connect(['n1', 'n2'], { clusterId: idOf(a) }).put('k', 'v');
      expect(await keysIn(b)).toEqual([]);
    }),
  );
});

describe('the cluster is replaced', () => {
  it.each<[string, string[], typeof route]>([
    ['at the same addresses', NODES, () => b],
    ['with one endpoint down', NODES, (host) => (host === 'n3' ? null : b)],
    ['behind a load balancer', ['lb'], (_, { url }) => (url.includes('//lb') ? b : null)],
  ])('follows it %s', { tags: 'slow' }, (_, hosts, next) =>
    play(async () => {
      const client = await connected(hosts, { timeoutMs: 30_000 });
      route = next;
      expect(await client.get('k', { consistency: 'session' })).toBeNull();
      await client.put('new', 'b');
      expect([client.clusterId, await keysIn(b)]).toEqual([idOf(b), ['new']]);
    })(),
  );

  it(
    'does not follow it with a cluster id',
    play(async () => {
      const client = await connected(NODES, { clusterId: idOf(a) });
      replace();
      await expect(client.put('k', 'v')).rejects.toMatchObject({ code: 'wrong_cluster', retryable: false });
      expect(await keysIn(b)).toEqual([]);
    }),
  );

  it(
    'does not repeat a write of unknown outcome',
    { tags: 'slow' },
    play(async () => {
      const client = await connected(NODES, { timeoutMs: 30_000 });
      route = () => {
        route = () => b;
        return null;
      };
      await expect(client.incr('n')).rejects.toMatchObject({ code: 'outcome_unknown', idempotencyKey: null });
      expect(await keysIn(b)).toEqual([]);
    }),
  );

  it(
    'does not continue a list, or apply a revision of the former cluster',
    { tags: 'slow' },
    play(async () => {
      const client = await connected();
      await client.put('l', 'a');
      const [first, second] = [client.list({ pageSize: 1 }), client.list({ pageSize: 1 })];
      await Promise.all([first.next(), second.next()]);
      const { value } = await client.update('k', async (current) => {
        if (String(current) === 'a') {
          replace();
          await expect(first.next()).rejects.toMatchObject({ code: 'wrong_cluster' });
          await client.put('k', 'b');
        }
        return `${current}+`;
      });
      expect(String(value)).toBe('b+');
      await expect(second.next()).rejects.toMatchObject({ code: 'wrong_cluster' });
    }),
  );

  it.each([true, false])(
    'runs transact() again instead of comparing old revisions, already moved: %s',
    { tags: 'slow' },
    (hasMoved) =>
      play(async () => {
        const client = await connected();
        await client.transact(async (tx) => {
          const current = String((await tx.get('k'))?.value);
          if (current === 'a') {
            replace();
            await (hasMoved ? client : connect()).put('k', 'b');
          }
          tx.put('k', `${current}+`);
        });
        expect(String((await client.get('k'))?.value)).toBe('b+');
      })(),
  );

  it.each([true, false])('does not compare an old fingerprint, already moved: %s', { tags: 'slow' }, (hasMoved) =>
    play(async () => {
      const client = await connected();
      let runs = 0;
      await client.transact(async (tx) => {
        // The range is empty in both clusters, so the comparison would hold.
        await tx.count({ prefix: 'r/' });
        if (runs++ === 0) {
          replace();
          await (hasMoved ? client : connect()).put('k', 'b');
        }
        tx.put('r/1', '');
      });
      expect(runs).toBe(2);
    })(),
  );

  it('ends the follower of a log, whose positions may be reused', { tags: 'slow' }, () =>
    play(async () => {
      const log = (await connected()).log('{l}');
      await log.append('a');
      const entries = log.read({ follow: true });
      await entries.next();
      replace();
      for (const value of ['b1', 'b2']) await connect().log('{l}').append(value);
      await expect(entries.next()).rejects.toMatchObject({ code: 'wrong_cluster' });
    })(),
  );

  it.each([true, false])('resets a watch and a saved cursor, initial: %s', { tags: 'slow' }, (initial) =>
    play(async () => {
      const watch = (await connected()).watch({ prefix: '', initial });
      if (initial) await watch.next();
      const { cursor } = (await watch.next()).value!;
      replace();
      await connect().put('new', 'b');
      for (const events of [watch, connect().watch({ prefix: '', initial, cursor })]) {
        for (const type of ['reset', 'put', 'synced']) expect((await events.next()).value).toMatchObject({ type });
      }
      await expect(connect().watch({ prefix: '', cursor: 'x' }).next()).rejects.toMatchObject({
        code: 'invalid_argument',
      });
    })(),
  );

  it(
    'continues snapshots with the state of the new cluster',
    { tags: 'slow' },
    play(async () => {
      const states = (await connected()).snapshots({ prefix: 'new' });
      await states.next();
      replace();
      await connect().put('new', 'b');
      expect([...(await states.next()).value!.keys()]).toEqual(['new']);
    }),
  );

  it(
    'ends a held lock, and lets candidates and observers continue',
    { tags: 'slow' },
    play(async () => {
      const held = await connect().election('e').campaign('old', { ttl: '30s' });
      const client = connect();
      const waiting = client.election('e').campaign('new');
      const leaders = client.election('e').observe();
      expect((await leaders.next()).value).toBe('old');
      await sleep(1_000);
      replace();
      const won = await waiting;
      expect((await leaders.next()).value).toBe('new');
      await sleep(15_000);
      expect(held.signal.reason).toBeInstanceOf(LockLost);
      await held.release();
      expect([won.held, await client.election('e').leader()]).toEqual([true, 'new']);
    }),
  );
});
