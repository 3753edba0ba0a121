/** The mirror between two simulated clusters. */
import { expect } from 'vitest';
import { checkpointKey } from '../../../src/kv/api/data/mirror-keys.ts';
import { reset } from '../../../src/kv/tools/mirror/checkpoint.ts';
import { promote } from '../../../src/kv/tools/mirror/destination.ts';
import { loseResponse } from '../client/tapped-client.ts';
import { keysNamed, unwrap } from '../scenarios/helpers.ts';
import { ALL, contentsOf, putAll, scenario, slowScenario } from './mirror-scene.ts';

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
  writer.intercept = ({ url }, forward) => (url.includes('/v1/txn') ? sleep(2_000).then(forward) : forward());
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

slowScenario('applies a change once if the response is lost', async ({ source, destination, start, expectEqual }) => {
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

slowScenario(
  'stops permanently when the destination is promoted',
  async ({ source, destination, start, expectEqual }) => {
    const { mirror, ended } = start();
    await expectEqual(mirror);
    await promote(destination, ALL);
    await source.put('late', 'v');
    expect(await ended).toMatch(/promoted.*stop this mirror$/);
    expect(await start().ended).toContain('promoted');
    expect(await contentsOf(destination)).toEqual([]);
  },
);

slowScenario('rejects its own source as destination, and another source', async ({ source, destination, start }) => {
  expect(await start({ destination: source }).ended).toContain('the same cluster');
  await start({ once: true }).ended;
  expect(await start({ source: destination }).ended).toContain('mirrors another cluster');
});

slowScenario('continues a mirror of 0.4.0 after a comparison, but only from its source', async (scene) => {
  const { source, destination, start, warnings, expectEqual } = scene;
  await putAll(source, ['same', 'missing']);
  await putAll(destination, ['same', 'deleted']);
  for await (const { cursor } of source.watch({ prefix: '' })) {
    await destination.putJson(checkpointKey(ALL), {
      owner: 'old',
      cursor,
      copy_from: null,
      complete_until_ms: 1,
      promoted: false,
    });
    break;
  }
  expect(await start({ source: destination }).ended).toContain('mirrors another cluster');
  const { mirror } = start();
  await expectEqual(mirror);
  expect(mirror.status).toMatchObject({ applied: 2, consistent: true });
  expect(warnings).toEqual([expect.stringContaining('comparing all keys')]);
});

slowScenario('does not fetch the changes of other prefixes', async ({ source, destination, start, until }) => {
  const { mirror, reader } = start({ prefix: Buffer.from('a/') });
  await until(() => mirror.status.consistent);
  let received = '';
  reader.intercept = async (_, forward) => {
    const response = await forward();
    received += Buffer.from(response.body).toString();
    return response;
  };
  await source.txn().put('a/own', 'v').put('b/other', 'v').commit();
  await until(() => destination.get('a/own'));
  expect([received.includes('a/own'), received.includes('b/other')]).toEqual([true, false]);
});

for (const side of ['source', 'destination'])
  slowScenario(`names the ${side} in the warning about its outage`, async (scene) => {
    const { from, to, start, until, warnings, expectEqual } = scene;
    await expectEqual(start().mirror);
    for (const node of ['n1', 'n2', 'n3']) (side === 'source' ? from : to).isolate(node);
    await until(() => warnings.length > 0);
    expect(warnings[0]).toMatch(new RegExp(`^${side}: .*; retrying$`));
  });

slowScenario('passes the maximum pause to the cuts of the source', async ({ start, expectEqual }) => {
  const { mirror, reader } = start({ maxPauseMs: 1_234 });
  const pauses = new Set<number>();
  reader.intercept = ({ method, body }, forward) => {
    if (method === 'POST') pauses.add(JSON.parse(String(body)).max_pause_ms);
    return forward();
  };
  await expectEqual(mirror);
  expect([...pauses]).toEqual([1_234]);
});

slowScenario('waits for a lock that is held in the destination under a mirrored key', async (scene) => {
  const { source, destination, warnings, start, until, expectEqual } = scene;
  const lock = await destination.lock('k');
  await source.put('k', 'v');
  await reset(destination, ALL);
  const { mirror } = start();
  await until(() => warnings.some((text) => text.includes('stores a held lock')));
  expect(await destination.inspectLock('k')).toMatchObject({ token: lock.token });
  await lock.release();
  await expectEqual(mirror);
});
