import { afterEach, describe, expect, it, vi } from 'vitest';
import { OK, type Resp } from '../../../src/kv/chaos/support/resp-client.ts';
import { Rpc } from '../../../src/kv/cluster/rpc/rpc.ts';
import { BACKLOG, publishMethod } from '../../../src/kv/data/broadcast/message-link.ts';
import { findCommand } from '../../../src/kv/redis/commands/table.ts';
import { Workspace } from '../../../src/kv/redis/keyspace/workspace.ts';
import { runStepwise, type ScriptRunner } from '../../../src/kv/redis/steps/step.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { type SimConnection, SimRedis } from '../../support/sim-redis.ts';

const error = (text: string) => ({ '-': expect.stringContaining(text) });
const payloads = ({ messages }: SimConnection): Resp[] => messages.map((message) => (message as Resp[]).at(-1)!);
const numbers = (count: number): string[] => Array.from({ length: count }, (_, i) => String(i));

/** Takes each argument of a script as a command, and returns their replies. */
const scripts: ScriptRunner = {
  async run(snapshot, steps) {
    const running = runStepwise(new Workspace(snapshot), steps, () => true);
    let next = running.next();
    while (!next.done) {
      const { args, call } = next.value;
      const commands = args.slice(3).map((text) => text.split(' '));
      next = running.next(commands.map((command) => call(findCommand(command), command)));
    }
    return next.value;
  },
};

afterEach(() => void vi.restoreAllMocks());

async function start() {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const redis = new SimRedis(cluster, scripts);
  const listen = async (id: string, ...commands: string[]): Promise<SimConnection> => {
    const connection = redis.connect(id);
    await connection.run(...commands);
    return connection;
  };
  const timed = async (work: () => Promise<unknown>): Promise<number> => {
    const startMs = cluster.scheduler.nowMs;
    await work();
    return cluster.scheduler.nowMs - startMs;
  };
  const pass = (ms: number): Promise<number> => {
    const endMs = cluster.scheduler.nowMs + ms;
    return cluster.until(() => cluster.scheduler.nowMs >= endMs, 'time has passed');
  };
  return { cluster, redis, client: redis.connect('n1'), listen, timed, pass };
}

describe('PUBLISH', () => {
  it('reaches and counts the channels and patterns of all nodes and databases', async () => {
    const { client, listen } = await start();
    const [a, b] = [await listen('n1', 'subscribe news'), await listen('n2', 'select 3', 'psubscribe n* *s x*')];
    const c = await listen('n3', 'hello 3', 'subscribe news other');
    expect(await client.run(['publish', 'news', '\x00\xff'], 'publish void x')).toEqual([4, 0]);
    expect(a.messages).toEqual([['message', 'news', '\x00\xff']]);
    expect(b.messages).toEqual(['n*', '*s'].map((pattern) => ['pmessage', pattern, 'news', '\x00\xff']));
    expect(c.messages).toEqual([{ '>': ['message', 'news', '\x00\xff'] }]);
  });

  it('sends a pipeline in order, and in few calls', { tags: 'slow' }, async () => {
    const { client, listen } = await start();
    const subscriber = await listen('n2', 'subscribe c');
    const request = vi.spyOn(Rpc.prototype, 'request');
    const sent = numbers(3_000);
    expect(await client.run(...sent.map((i) => `publish c ${i}`))).toEqual(sent.map(() => 1));
    expect(payloads(subscriber)).toEqual(sent);
    expect(request.mock.calls.filter(([to, method]) => to === 'n2' && method === publishMethod).length).toBeLessThan(
      20,
    );
  });

  it('sends the message of a block once, after its commit, however often the block runs', {
    tags: 'slow',
  }, async () => {
    const { cluster, redis, listen } = await start();
    const total = (result: 'applied' | 'conflict'): number =>
      ['n1', 'n2', 'n3'].reduce((sum, id) => sum + redis.listener(id).executor.commits[result], 0);
    const subscriber = await listen('n2', 'subscribe c');
    const block = ['multi', 'append k x', 'publish c m', 'client id', 'publish d m', 'exec'];
    const replies = Promise.all(['n1', 'n2', 'n3'].map((id) => redis.connect(id).send(...block)));
    await cluster.until(() => subscriber.messages.length > 0, 'a message has arrived');
    expect(total('applied')).toBeGreaterThan(0);
    for (const reply of await cluster.settle(replies))
      expect(reply.at(-1)).toEqual([expect.any(Number), 1, expect.any(Number), 0]);
    expect(payloads(subscriber)).toEqual(['m', 'm', 'm']);
    expect(total('conflict')).toBeGreaterThan(0);
  });

  it("sends a script's message once, and tells the script the number of receivers", { tags: 'slow' }, async () => {
    const { cluster, redis, listen } = await start();
    const subscribers = [await listen('n2', 'subscribe c'), await listen('n3', 'psubscribe c*')];
    const script = ['eval', 'script', 0, 'publish c m', 'incr k', 'publish void m'];
    const replies = await cluster.settle(Promise.all(['n1', 'n2', 'n3'].map((id) => redis.connect(id).send(script))));
    expect(replies.flat().sort()).toEqual([1, 2, 3].map((value) => [2, value, 0]));
    for (const subscriber of subscribers) expect(payloads(subscriber)).toEqual(['m', 'm', 'm']);
  });

  it('sends nothing for a block that does not run', async () => {
    const { redis, client, listen } = await start();
    const subscriber = await listen('n2', 'subscribe c');
    await client.run('watch k');
    await redis.connect('n3').run('set k v');
    await client.run('multi', 'publish c watched', 'exec', 'multi', 'publish c discarded', 'discard');
    await client.run('multi', 'publish c aborted', 'get', 'exec', 'publish c last');
    expect(payloads(subscriber)).toEqual(['last']);
  });

  it.each(['dead', 'silent'])(
    'waits at most once for a %s node, and counts it again when it is back',
    { tags: 'slow' },
    async (how) => {
      const { cluster, client, listen, timed, pass } = await start();
      await listen('n2', 'subscribe c');
      if (how === 'dead') cluster.kill('n3');
      else cluster.isolate('n3');
      const publish = async () => expect(await client.call('publish c m')).toBe(1);
      expect(await timed(publish)).toBeLessThan(1_100);
      for (let i = 0; i < 12; i++) {
        expect(await timed(publish)).toBeLessThan(50);
        await pass(700);
      }
      if (how === 'dead') await cluster.start('n3');
      else cluster.heal();
      await cluster.untilHealthy();
      await pass(3_000);
      await listen('n3', 'subscribe c');
      expect(await client.call('publish c m')).toBe(2);
    },
  );

  it('keeps a bounded backlog for a node that it cannot reach', { tags: 'slow' }, async () => {
    const { cluster, client, pass } = await start();
    cluster.kill('n3');
    await pass(100);
    const { counts } = cluster.node('n1').broadcaster;
    await client.run(...numbers(20).map(() => ['publish', 'c', 'x'.repeat(1_048_576)]));
    expect(counts.dropped).toBeGreaterThanOrEqual(20 - BACKLOG.bytes / 1_048_576);
    await pass(BACKLOG.ms + 3_000);
    expect(counts).toEqual({ published: 20, dropped: 20 });
  });

  it('ignores a call that arrives after its successor, which another node has relayed', async () => {
    const { cluster, listen } = await start();
    const request = vi.spyOn(Rpc.prototype, 'request');
    for (const id of ['n1', 'n3']) await listen(id, 'publish c early');
    const subscriber = await listen('n2', 'subscribe c');
    for (const [sender, sequence] of [
      ['n3', 2],
      ['n1', 1],
      ['n1', 2],
      ['n1', 3],
    ] as const) {
      const rpc = (request.mock.contexts as Rpc[]).find(({ self }) => self === sender)!;
      const messages = [{ database: 0, channel: 'c', payload: Buffer.from(String(sequence)) }];
      await cluster.settle(rpc.request('n2', publishMethod, { origin: 'n1', process: 1, sequence, messages }, 500));
    }
    expect(payloads(subscriber)).toEqual(['2', '3']);
  });
});

describe('subscribed mode', () => {
  it('replies as Valkey does in RESP2', async () => {
    const { redis, client } = await start();
    expect(await client.run('unsubscribe', 'subscribe a a b', 'psubscribe x*', 'ping', 'ping a', 'get a')).toEqual([
      ['unsubscribe', null, 0],
      ['subscribe', 'a', 1],
      ['subscribe', 'a', 1],
      ['subscribe', 'b', 2],
      ['psubscribe', 'x*', 3],
      ['pong', ''],
      ['pong', 'a'],
      error("Can't execute 'get': only (P|S)SUBSCRIBE"),
    ]);
    expect(await client.run('punsubscribe', 'punsubscribe', 'unsubscribe a z', 'reset', 'get a')).toEqual([
      ['punsubscribe', 'x*', 2],
      ['punsubscribe', null, 2],
      ['unsubscribe', 'a', 1],
      ['unsubscribe', 'z', 1],
      { '+': 'RESET' },
      null,
    ]);
    expect(redis.listener('n1').hub.counts.subscriptions).toBe(0);
  });

  it('bounds subscriptions, and adds none of a command that exceeds a bound', { tags: 'slow' }, async () => {
    const { redis, client } = await start();
    const costly = numbers(9).map((i) => `*${'a'.repeat(1_000)}${i}`);
    expect(await client.call(['psubscribe', ...costly])).toEqual(error('too many patterns: the limit'));
    expect(await client.call(['subscribe', ...numbers(40_000)])).toEqual(error('too many subscriptions: the limit'));
    expect(await client.call(['subscribe', 'a', 'x'.repeat(2_000)])).toEqual(error('channel name too long'));
    expect(redis.listener('n1').hub.counts.subscriptions).toBe(0);
    // The limit on patterns is for all connections of a token together, and plain prefixes are free.
    expect(await client.run(['psubscribe', ...costly.slice(1)])).toHaveLength(8);
    const other = redis.connect('n1');
    expect(await other.call(['psubscribe', costly[0]!])).toEqual(error('too many patterns'));
    expect(await other.run(['psubscribe', ...numbers(9_000).map((i) => `user:${i}:*`)])).toHaveLength(9_000);
    expect(await redis.connect('n2').call('publish user:77:x m')).toBe(1);
  });
});

describe('keyspace notifications', () => {
  it('report each event once, on any node and through a failover', { tags: 'slow' }, async () => {
    const { cluster, redis, listen } = await start();
    const victim = cluster.leaderOf(1)!;
    const [first, second] = ['n1', 'n2', 'n3'].filter((id) => id !== victim) as [string, string];
    const keys = await listen(first, 'psubscribe __keyspace@2__:{k}*');
    const events = await listen(second, 'subscribe __keyevent@2__:expired __keyevent@2__:del');
    const everything = await listen(second, 'psubscribe *');
    const client = redis.connect(first);
    for (const command of ['set {k}0 v', 'select 2', 'set {k}1 v', 'expire {k}1 100', 'hset {k}2 f v'])
      await client.call(command);
    await cluster.put(first, 'redis/02/{k}', 'v');
    cluster.kill(victim);
    for (const command of ['del {k}2', 'pexpire {k}1 10']) await client.call(command);
    await cluster.until(() => keys.messages.length >= 3 && events.messages.length >= 2, 'the key has expired');
    expect(keys.messages.map((message) => (message as Resp[]).slice(2))).toEqual([
      ['__keyspace@2__:{k}1', 'set'],
      ['__keyspace@2__:{k}2', 'del'],
      ['__keyspace@2__:{k}1', 'expired'],
    ]);
    expect(events.messages).toEqual([
      ['message', '__keyevent@2__:del', '{k}2'],
      ['message', '__keyevent@2__:expired', '{k}1'],
    ]);
    expect(everything.messages).toEqual([]);
  });

  it('do not report a change of expiry, also of large values or in a transaction across shards', {
    tags: 'slow',
  }, async () => {
    const { cluster, client, listen } = await start();
    const keys = numbers(8);
    await client.call(['mset', ...keys.flatMap((key) => [key, 'x'.repeat(Number(key) * 1_000)])]);
    const subscriber = await listen('n2', 'psubscribe __keyevent@0__:*');
    await client.run('multi', ...keys.map((key) => `expire ${key} 100`), 'exec');
    await client.call(['del', ...keys]);
    await cluster.until(() => subscriber.messages.length >= keys.length, 'the deletions have arrived');
    expect(subscriber.messages.map((message) => (message as Resp[])[2])).toEqual(keys.map(() => '__keyevent@0__:del'));
  });

  it('share one watch, which ends with the last subscription', async () => {
    const { cluster, listen } = await start();
    const { watches } = cluster.node('n1');
    const a = await listen('n1', 'psubscribe __key*__:*', 'subscribe __keyspace@0__:k plain');
    const b = await listen('n1', 'subscribe __keyevent@1__:set');
    expect(watches.watcherCount).toBe(1);
    await a.run('punsubscribe', 'unsubscribe __keyspace@0__:k');
    expect(watches.watcherCount).toBe(1);
    await b.run('reset');
    expect(watches.watcherCount).toBe(0);
  });

  it('end the connection if the watch is lost', { tags: 'slow' }, async () => {
    const { cluster, listen } = await start();
    const [notified, plain] = [await listen('n1', 'psubscribe __key*'), await listen('n1', 'subscribe c')];
    cluster.isolate('n1');
    await cluster.until(() => notified.isEnded, 'the subscriber is closed');
    expect(plain.isEnded).toBe(false);
  });

  it('accept CONFIG SET, which changes nothing', async () => {
    const { client } = await start();
    const set = (name: string, value: string) => ['config', 'set', name, value];
    expect(await client.run(set('notify-keyspace-events', ''), 'config get notify*')).toEqual([
      OK,
      ['notify-keyspace-events', 'g$xKE'],
    ]);
    expect(await client.call(set('notify-keyspace-events', 'Q'))).toEqual(error('Invalid event class character'));
    expect(await client.call(set('maxmemory', '1'))).toEqual(error('not supported; administer Quorate'));
  });
});
