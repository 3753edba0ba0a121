/** Pipelines through a node that is cut off from its peers, or has lost a shard, for longer than a command waits. */
import { execFile, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { afterAll, afterEach, beforeAll, expect, it, onTestFinished, type TestContext } from 'vitest';
import { bothWays } from '../../../src/kv/chaos/network/links.ts';
import { ProxyLinks } from '../../../src/kv/chaos/network/proxy-links.ts';
import { OK, RespClient } from '../../../src/kv/chaos/support/resp-client.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { LocalCluster, until } from '../support/local-cluster.ts';
import { freePorts } from '../support/ports.ts';

const run = promisify(execFile);
const CUT_MS = 9_000;
/** The documented 8 s, and time to produce the replies on a busy machine. A second timeout would make it 16 s. */
const LIMIT_MS = 11_000;
const NOT_APPLIED = /^(TRYAGAIN|ERR not applied:) /;
const FAILED = { '-': expect.stringMatching(/^(TRYAGAIN|ERR not applied:|ERR outcome unknown:) /) };

let cluster: LocalCluster;
let links: ProxyLinks;
let keys: string[];

/** Returns a key of database 0 with the value 0 for each shard, in the order of the shards. */
async function createCounters({ endpoints }: LocalCluster, shards: number): Promise<string[]> {
  const byShard = new Map<string | null, string>();
  for (let i = 0; i < 100 && byShard.size < shards; i++) {
    const url = `${endpoints[0]}/v1/kv/redis/0/k${i}`;
    expect((await fetch(url, { method: 'PUT', body: '0' })).ok).toBe(true);
    byShard.set((await fetch(url)).headers.get('X-Quorate-Shard'), `k${i}`);
  }
  expect(byShard.size).toBe(shards);
  return [...byShard].sort().map(([, key]) => key);
}

beforeAll(async () => {
  cluster = await LocalCluster.start({
    redis: true,
    shards: 4,
    addresses: async (ids) => {
      const ports = await freePorts(9);
      const hosts = ids.map((_, i) => ({ peerPort: ports[3 + i]!, proxyPort: ports[6 + i]! }));
      await links?.close();
      links = await ProxyLinks.open(hosts, new SeededRandom(1));
      for (const [i, id] of ids.entries()) links.attach(id, i);
      const at = (i: number): string => `127.0.0.1:${ports[i]}`;
      return ids.map((_, i) => ({ http: at(i), peer: at(3 + i), advertisedPeer: at(6 + i) }));
    },
  });
  keys = await createCounters(cluster, 4);
});
afterEach(async () => {
  await links.heal();
  await cluster.whenHealthy();
});
afterAll(async () => {
  await cluster?.close();
  await links?.close();
});

async function connect(node = 0): Promise<RespClient> {
  const client = await RespClient.connect(cluster.nodes[node]!.redis!);
  onTestFinished(() => client.close());
  return client;
}

const cutOff = () => links.set(bothWays(['n1'], ['n2', 'n3']), { cut: true });
const healLater = () => sleep(CUT_MS).then(() => links.heal());
const send = (client: RespClient, text: string) =>
  client.pipeline(text.split('; ').map((command) => command.split(' ')));

it('flushes the selected database, although a command before SELECT has failed', async () => {
  const [plain, block, other] = [await connect(), await connect(), await connect(1)];
  await other.call('SET', 'kept', 'v');
  await cutOff();
  const [replies] = await Promise.all([
    send(plain, 'SET x 1; SELECT 1; FLUSHDB'),
    send(block, 'MULTI; SELECT 1; SET y 1; EXEC; FLUSHDB'),
    healLater(),
  ]);
  expect(await other.call('GET', 'kept')).toBe('v');
  expect(replies.slice(0, 2)).toEqual([FAILED, OK]);
  await cluster.whenHealthy();
  for (const client of [plain, block]) expect(await client.call('FLUSHDB')).toEqual(OK);
  expect(await other.call('GET', 'kept')).toBe('v');
});

/** Connects go-redis. The returned function increments the keys in one pipeline, and resolves to the replies. */
async function connectGoRedis(url: string, counters: string[], { skip }: TestContext) {
  skip(spawnSync('go', ['version']).status !== 0, 'needs Go');
  const program = join(cluster.dir, 'pipeline');
  const env = { ...process.env, CGO_ENABLED: '0' };
  await run('go', ['build', '-buildvcs=false', '-o', program], { cwd: join(import.meta.dirname, 'go/pipeline'), env });
  const running = run(program, [url, ...counters], { timeout: 60_000 });
  await once(running.child.stdout!, 'data');
  return async (): Promise<string[]> => {
    running.child.stdin!.end();
    return (await running).stdout.trim().split('\n').slice(1);
  };
}

it('does not let go-redis repeat a command on a healthy shard', { timeout: 300_000 }, async (context) => {
  const small = await LocalCluster.start({ redis: true, shards: 2, replicas: 2 });
  onTestFinished(() => small.close());
  const counters = await createCounters(small, 2);
  const [first, second] = (await small.clusterView()).shards.map(({ members }) => members.map(({ node }) => node));
  const increment = await connectGoRedis(small.node(second![0]!).redis!, counters, context);
  await small.kill(small.node(first!.find((id) => !second!.includes(id))!));
  await until('s1 to lose its leader', 30_000, async () => (await small.clusterView()).shards[0]!.leader === null);
  expect(await increment()).toEqual([expect.stringMatching(/^ERR not applied: /), '1']);
});

it('lets go-redis apply no command twice when the node returns', { timeout: 300_000 }, async (context) => {
  const counters = keys.slice(0, 2);
  const increment = await connectGoRedis(cluster.nodes[0]!.redis!, counters, context);
  await cutOff();
  const [replies] = await Promise.all([increment(), healLater()]);
  const sums = replies.map((reply) => (NOT_APPLIED.test(reply) ? '0' : reply));
  expect(sums.join()).toMatch(/^[01],[01]$/);
  expect(await (await connect(1)).call('MGET', ...counters)).toEqual(sums);
});

it('fails every command of a pipeline within one timeout', async () => {
  const pipelines = [
    keys.map((key) => ['GET', key]),
    Array.from({ length: 10_000 }, (_, i) => ['INCR', `n${i}`]),
    keys.flatMap((key) => [['MGET', key, 'other'], ['WATCH', key], ['DBSIZE']]),
    keys.map((key) => ['EVAL', "return redis.call('INCR', KEYS[1])", '1', key]),
  ];
  const clients = await Promise.all(pipelines.map(() => connect()));
  await cutOff();
  const all = Promise.all(pipelines.map((commands, i) => clients[i]!.pipeline(commands)));
  const replies = await Promise.race([all, sleep(LIMIT_MS, null, { ref: false })]);
  expect(replies, 'replies within the limit').not.toBeNull();
  expect(replies![0]).toEqual(keys.map(() => ({ '-': expect.stringMatching(/^TRYAGAIN /) })));
  for (const reply of replies!.flat()) expect(reply).toEqual(FAILED);
});
