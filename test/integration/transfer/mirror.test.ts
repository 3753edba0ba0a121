/** The mirror between two simulated clusters. */
import { expect, it } from 'vitest';
import type { QuorateClient } from '../../../src/kv/client/index.js';
import { isCheckpointKey, promote, reset } from '../../../src/kv/tools/mirror/checkpoint.js';
import { Mirror, type MirrorOptions } from '../../../src/kv/tools/mirror/mirror.js';
import { loseResponse, TappedClient } from '../client/tapped-client.js';
import { keysNamed, SimCluster, unwrap } from '../scenarios/helpers.js';

const ALL = Buffer.alloc(0);

async function contentsOf(client: QuorateClient): Promise<string[]> {
  const lines: string[] = [];
  for await (const { key, value, contentType, expiresInMs } of client.list({ pageSize: 1_000 })) {
    if (!isCheckpointKey(key)) lines.push(`${key.toString('latin1')}=${value} ${contentType} ${expiresInMs !== null}`);
  }
  return lines;
}

async function createScene() {
  const from = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const to = await SimCluster.healthy({ nodes: 3, shards: 3, seed: 2, scheduler: from.scheduler });
  const [source, destination] = [new TappedClient(from).client, new TappedClient(to).client];
  const warnings: string[] = [];
  const sleep = (delayMs: number) => new Promise<void>((resolve) => from.scheduler.after(delayMs, resolve));
  const start = (options: Partial<MirrorOptions> = {}) => {
    const [reader, writer] = [new TappedClient(from), new TappedClient(to)];
    const clients = { source: reader.client, destination: writer.client, clock: reader.clock };
    const warn = (text: string) => warnings.push(text);
    const mirror = new Mirror({ ...clients, prefix: ALL, id: `${from.random.next()}`, once: false, warn, ...options });
    const stop = new AbortController();
    /** The error message, if any. */
    const ended = mirror.run(stop.signal).catch((error: Error) => error.message);
    return { mirror, writer, ended, stop: () => stop.abort() };
  };
  const until = async (condition: () => unknown) => {
    while (!(await condition())) await sleep(20);
  };
  /** Trusts the reported lag, so that an optimistic one fails the comparison. */
  const expectEqual = async (mirror: Mirror) => {
    const sinceMs = from.scheduler.nowMs;
    await until(() => (mirror.status.lag_ms ?? Number.POSITIVE_INFINITY) < from.scheduler.nowMs - sinceMs - 1);
    expect(await contentsOf(destination)).toEqual(await contentsOf(source));
  };
  return { from, to, source, destination, warnings, sleep, start, until, expectEqual };
}

type Play = (scene: Awaited<ReturnType<typeof createScene>>) => Promise<void>;

const scenario = (title: string, play: Play, tags: string[] = []) =>
  it(title, { tags }, async () => {
    const scene = await createScene();
    await scene.from.settle(play(scene), 120_000);
  });

const slowScenario = (title: string, play: Play) => scenario(title, play, ['slow']);

const putAll = (client: QuorateClient, keys: string[], value = 'v') =>
  Promise.all(keys.map((key) => client.put(key, value)));

slowScenario('copies keys, then follows all kinds of changes', async ({ source, start, expectEqual }) => {
  await putAll(source, ['deleted', 'touched']);
  await putAll(source, keysNamed('l'.repeat(1_023), 6), 'x'.repeat(2 ** 20));
  const { mirror } = start();
  await expectEqual(mirror);
  await source.put(Buffer.of(0xff, 0), '', { contentType: 'a/b', ttl: '1h' });
  await source.txn().delete('deleted').touch('touched', '1h').incr('counter').commit();
  await Promise.all([...'abc'].map((letter) => source.put('large', letter.repeat(5_000))));
  await expectEqual(mirror);
});

slowScenario('does not extend a TTL while a change waits for the destination', async (scene) => {
  const { source, destination, start, sleep, until, expectEqual } = scene;
  const { mirror, writer } = start();
  await expectEqual(mirror);
  writer.interceptOnce((_, forward) => sleep(2_000).then(forward));
  await source.put('first', 'v');
  await until(() => writer.intercept === null);
  await source.put('k', 'v', { ttl: '1m' });
  await source.put('past', 'v', { expiresAt: new Date(1) });
  await source.put('far', 'v', { expiresAt: new Date('9999-01-01') });
  await until(() => destination.get('far'));
  const [original, copy] = await Promise.all([source.get('k'), destination.get('k')]);
  expect(copy!.expiresInMs).toBeCloseTo(original!.expiresInMs!, -2.6);
});

slowScenario('leaves out keys with a lease, and deletes a copy whose original gets one', async (scene) => {
  const { source, destination, start, until } = scene;
  const lease = await source.grantLease({ ttl: '1h' });
  const mirrored = async () => (await contentsOf(destination)).map((line) => line.split('=')[0]).join();
  await putAll(source, ['small', 'large', 'stays']);
  await source.put('detached', 'v', { lease });
  await source.lock('lock');
  await destination.put('detached', 'stale');
  await reset(destination, ALL);
  const { mirror } = start();
  await until(() => mirror.status.state === 'following');
  expect([await mirrored(), mirror.status.skipped_leased]).toEqual(['large,small,stays', 2]);
  await source.txn().put('small', 'v', { lease }).put('large', 'v'.repeat(5_000), { lease }).commit();
  await source.put('detached', 'v');
  await until(async () => (await mirrored()) === 'detached,stays');
  expect(mirror.status.skipped_leased).toBe(4);
});

scenario('leaves keys outside the prefix alone', async ({ source, destination, start }) => {
  await putAll(source, ['a/1', 'b/1']);
  await destination.put('c/1', 'v');
  expect(await start({ prefix: Buffer.from('a/'), once: true }).ended).toBeUndefined();
  expect((await contentsOf(destination)).map((line) => line.slice(0, 3))).toEqual(['a/1', 'c/1']);
});

slowScenario('writes only the differences, deletions too, after its cursor has expired', async (scene) => {
  const { from, source, start, sleep, warnings, expectEqual } = scene;
  await putAll(source, keysNamed('k', 1_200));
  await start({ once: true }).ended;
  const deleted = await source.deletePrefix('k2');
  await putAll(source, ['k0', 'z'], 'new');
  from.watch.retentionMs = 1_000;
  await sleep(15_000);
  const { mirror } = start();
  await expectEqual(mirror);
  expect(warnings).toEqual([expect.stringContaining('comparing all keys')]);
  expect(mirror.status.applied).toBe(deleted + 2);
});

slowScenario('ignores a delayed write of its predecessor, which then stops', async (scene) => {
  const { source, start, until, expectEqual } = scene;
  const old = start();
  await expectEqual(old.mirror);
  let deliver: (() => void) | undefined;
  old.writer.intercept = (request, forward) =>
    `${request.body}`.includes(btoa('older value'))
      ? new Promise((resolve) => (deliver = () => resolve(forward())))
      : forward();
  await source.put('k', 'older value');
  await until(() => deliver);
  await source.put('k', 'newer value');
  const { mirror } = start();
  await expectEqual(mirror);
  deliver!();
  expect(await old.ended).toContain('another mirror');
  await expectEqual(mirror);
});

scenario('applies a change once if the response is lost', async ({ source, destination, start, expectEqual }) => {
  const { mirror, writer } = start();
  await expectEqual(mirror);
  writer.intercept = (request, forward) =>
    `${request.body}`.includes(btoa('a value')) ? loseResponse(request, forward) : forward();
  await source.put('k', 'a value');
  await expectEqual(mirror);
  expect((await destination.get('k'))?.version).toBe(1);
});

for (const side of ['from', 'to'] as const) {
  slowScenario(`reports growing lag while the cluster it copies ${side} has no quorum`, async (scene) => {
    const { mirror } = scene.start();
    await scene.expectEqual(mirror);
    for (const id of ['n1', 'n2']) scene[side].isolate(id);
    await scene.sleep(25_000);
    expect(mirror.status.lag_ms).toBeGreaterThanOrEqual(25_000);
    scene[side].heal();
    await putAll(scene.source, keysNamed('k', 500));
    await scene.expectEqual(mirror);
  });
}

slowScenario('converges after restarts during writes and reshards on both sides', async (scene) => {
  const { from, to, source, start, sleep, expectEqual } = scene;
  const keys = keysNamed('k', 1_100);
  await putAll(source, keys);
  unwrap(await from.node('n1').admin.reshard({ shards: 1, dry_run: false }, 5_000));
  unwrap(await to.node('n1').admin.reshard({ shards: 4, dry_run: false }, 5_000));
  for (let round = 0; round < 20; round++) {
    const running = start();
    for (let step = 0; step < round; step++) {
      await Promise.all([source.put(from.random.pick(keys), `${round}`), source.delete(from.random.pick(keys))]);
      await sleep(10);
    }
    running.writer.intercept = () => new Promise(() => {});
    running.stop();
  }
  await expectEqual(start().mirror);
});

slowScenario('overwrites a destination with data only after a reset', async (scene) => {
  await scene.destination.put('own', 'v');
  expect(await scene.start().ended).toContain('already has keys');
  await reset(scene.destination, ALL);
  await scene.expectEqual(scene.start().mirror);
});

scenario('stops for good when the destination is promoted', async ({ source, destination, start, expectEqual }) => {
  const { mirror, ended } = start();
  await expectEqual(mirror);
  await promote(destination, ALL);
  await source.put('late', 'v');
  expect(await ended).toContain('promoted');
  expect(await start().ended).toContain('promoted');
  expect(await contentsOf(destination)).toEqual([]);
});

scenario('rejects its own source as destination, and another source', async ({ source, destination, start }) => {
  expect(await start({ destination: source }).ended).toContain('the same cluster');
  await start({ once: true }).ended;
  expect(await start({ source: destination }).ended).toContain('mirrors another cluster');
});
