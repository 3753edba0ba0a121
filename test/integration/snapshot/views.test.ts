/** Snapshots that span requests: what they show, when they end, and what they may cost other clients. */

import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { parseSessionToken, SessionVector } from '../../../src/kv/api/data/session-token.ts';
import { expiryTask } from '../../../src/kv/cluster/tasks/expiry-task.ts';
import { LEVEL_5 } from '../../../src/shardctrl/index.ts';
import { simulate, TappedClient } from '../client/tapped-client.ts';
import { send, upTo } from '../logs/helpers.ts';
import { keyOn, startMove } from '../txn/helpers.ts';
import { beforeConfirm } from './helpers.ts';

type Scene = Parameters<Parameters<typeof simulate>[0]>[0];

const EXPIRED = { status: 410, code: 'snapshot_expired' };
const KEYS = upTo(30).map((number) => `k/${String(number).padStart(2, '0')}`);

const fill = ({ client }: Scene, value = 'old') => client.batch(KEYS.map((key) => ({ op: 'put', key, value })));
const open = async ({ cluster }: Scene, query = 'prefix=k/', node = 'n1'): Promise<string> =>
  (await send(cluster, `POST /v1/snapshots?${query}`, undefined, node)).snapshot;
const read = ({ cluster }: Scene, query: string, node = 'n1') => send(cluster, `GET /v1/kv?${query}`, undefined, node);
const pairs = (items: { key: unknown; value?: unknown }[]) => items.map(({ key, value }) => `${key}=${value}`);
const OLD = KEYS.map((key) => `${key}=old`);
const viewCount = ({ cluster }: Scene) => cluster.nodes.flatMap(({ viewHolder }) => viewHolder.views.entries()).length;

test.each(['', '&reverse=true'])('a cursor continues in the same instant on any node (%s)', (order) =>
  simulate(async (scene) => {
    await fill(scene);
    const query = `prefix=k/&limit=7&snapshot=true${order}`;
    let page = await read(scene, query);
    const { snapshot, items } = page;
    await fill(scene, 'new');
    await scene.client.deleteRange({ start: 'k/10', end: 'k/20' });
    await scene.client.put('k/205', 'new');
    for (let i = 0; page.cursor !== undefined; i++) {
      // A loop may repeat `snapshot=true`, or leave it out.
      const next = i % 2 === 0 ? query : query.replace('&snapshot=true', '');
      page = await read(scene, `${next}&cursor=${page.cursor}`, `n${1 + ((i + 1) % 3)}`);
      expect(page.snapshot).toBe(snapshot);
      items.push(...page.items);
    }
    expect(pairs(items)).toEqual(order === '' ? OLD : OLD.toReversed());
    expect(await read(scene, `prefix=k/1&count_only=true&snapshot=${snapshot}`, 'n2')).toMatchObject({ count: 10 });
  }),
);

test('a view reads keys, lists and counts as of its start, and is released when its function ends', () =>
  simulate(async (scene) => {
    const { client, other, sleep } = scene;
    await fill(scene);
    const failing = client.view({ prefix: 'k/' }, async (view) => {
      await other.deletePrefix('k/');
      await other.put('k/new', 'new');
      expect([`${(await view.get('k/01'))?.value}`, await view.get('k/new')]).toEqual(['old', null]);
      expect(pairs(await Array.fromAsync(view.list({ pageSize: 4 })))).toEqual(OLD);
      expect([await view.count(), await view.count({ start: 'k/21' }), await view.count({ prefix: 'k/0' })]).toEqual([
        30, 10, 9,
      ]);
      for (const outside of [() => view.get('l'), () => view.count({ prefix: 'k' })])
        await expect(outside()).rejects.toMatchObject({ code: 'invalid_argument' });
      throw new RangeError('from the function');
    });
    await expect(failing).rejects.toThrow('from the function');
    await sleep(100);
    expect(viewCount(scene)).toBe(0);
  }));

test('a list with a snapshot outlasts a slow reader, and releases it when the loop is left', { tags: 'slow' }, () =>
  simulate(async (scene) => {
    await fill(scene);
    const seen: string[] = [];
    for await (const items of scene.client.listPages({ prefix: 'k/', pageSize: 10, snapshot: true })) {
      if (seen.push(...pairs([...items])) === 20) break;
      await fill(scene, 'new');
      await scene.sleep(80_000);
    }
    expect(seen).toEqual(OLD.slice(0, 20));
    await scene.sleep(100);
    expect(viewCount(scene)).toBe(0);
  }),
);

test('a view has few gets in flight, however many are started', () =>
  simulate(async ({ client, tap }) => {
    let [inFlight, most] = [0, 0];
    tap.intercept = (_, forward) => {
      most = Math.max(most, ++inFlight);
      return forward().finally(() => inFlight--);
    };
    const found = await client.view({}, (view) => Promise.all(upTo(100).map((number) => view.get(`${number}`))));
    expect([found.length, most]).toEqual([100, 16]);
  }));

test('a session that has read a snapshot covers what the snapshot shows', () =>
  simulate(async (scene) => {
    await fill(scene);
    const url = `http://n2/v1/kv?prefix=k/&snapshot=${await open(scene)}`;
    const { headers } = await scene.cluster.http.send({ method: 'GET', url, headers: {}, timeoutMs: 5_000 });
    const indexesOf = (token: string) => new SessionVector().merge(parseSessionToken(token)!.vector).indexes;
    const [written, seen] = [indexesOf(scene.client.sessionToken!), indexesOf(headers['x-quorate-session']!)];
    expect([1, 2].map((shard) => seen.get(shard)! >= written.get(shard)!)).toEqual([true, true]);
  }));

test('rejects a malformed id, a cursor of another snapshot, and weaker consistency', () =>
  simulate(async (scene) => {
    await fill(scene);
    const { cursor } = await read(scene, 'prefix=k/&limit=1&snapshot=true');
    const id = await open(scene);
    const queries = [
      'snapshot=no',
      'snapshot=',
      `snapshot=${id}&cursor=${cursor}`,
      'snapshot=true&atomic=false',
      `cursor=${cursor}!`,
    ];
    for (const query of [...queries, `snapshot=${id}&consistency=stale`])
      expect([query, (await read(scene, `prefix=k/&${query}`)).status]).toEqual([query, 400]);
    expect(await send(scene.cluster, 'POST /v1/snapshots', { prefix: 'k/' })).toMatchObject({ code: 'invalid_body' });
    expect(await send(scene.cluster, 'GET /v1/kv/k/01?snapshot=true')).toMatchObject({ status: 400 });
    expect(await read(scene, `prefix=k/&snapshot=${'A'.repeat(30)}`)).toMatchObject(EXPIRED);
  }));

describe('opening', () => {
  test('is repeated after a write between the pins and their confirmation', () =>
    simulate(async (scene) => {
      beforeConfirm(() => scene.other.put('k/late', '1'));
      expect(pairs((await read(scene, 'prefix=k/&snapshot=true')).items)).toEqual(['k/late=1']);
      await scene.sleep(100);
      expect(viewCount(scene)).toBe(2);
    }));

  test('pins one view of a hash tag, and needs no confirmation', () =>
    simulate(async (scene) => {
      beforeConfirm(() => Promise.reject(new Error('confirmed')));
      expect(await read(scene, 'prefix=%7Ba%7D&snapshot=true')).toMatchObject({ status: 200 });
      expect(viewCount(scene)).toBe(1);
    }));

  test('omits a key that expires before the confirmation, and keeps one that expires afterwards', () =>
    simulate(async (scene) => {
      await scene.client.put('k/early', '1', { ttl: '500ms' });
      await scene.client.put('k/later', '1', { ttl: '3s' });
      beforeConfirm(() => scene.sleep(1_000));
      const id = await open(scene);
      await scene.sleep(4_000);
      expect(pairs((await read(scene, `prefix=k/&snapshot=${id}`)).items)).toEqual(['k/later=1']);
      expect(await read(scene, `prefix=k/&count_only=true&snapshot=${id}`)).toMatchObject({ count: 1 });
    }));

  test.each(['n1', 'n2', 'n3'])('on %s omits an expired key that its shard has been unable to delete', (node) =>
    simulate(async (scene) => {
      const stalled = vi.spyOn(expiryTask, 'isDue').mockReturnValue(false);
      onTestFinished(() => stalled.mockRestore());
      await scene.client.put('k/gone', '1', { ttl: '500ms' });
      await scene.sleep(3_000);
      expect(await read(scene, 'prefix=k/&snapshot=true', node)).toMatchObject({ status: 200, items: [] });
    }),
  );

  test('needs feature level 6', () =>
    simulate(
      async (scene) => {
        for (const query of ['snapshot=true', 'delimiter=/'])
          expect(await read(scene, query)).toMatchObject({ code: 'upgrade_required' });
      },
      { level: LEVEL_5 },
    ));
});

test('a snapshot stays the same while its slots move, and through a merge', { tags: 'slow' }, async () => {
  let scene!: Scene;
  let id!: string;
  await simulate(async (started) => {
    scene = started;
    await fill(scene);
    id = await open(scene);
    await fill(scene, 'new');
  });
  const { cluster, client, sleep } = scene;
  const moved = KEYS.find((key) => cluster.node('n1').kv.shardOf(Buffer.from(key)) === 1)!;
  await startMove(cluster, moved, 2);
  const play = async () => {
    const check = async () => expect(pairs((await read(scene, `prefix=k/&snapshot=${id}`, 'n2')).items)).toEqual(OLD);
    const checkDuringPlan = async () => {
      for (; (await client.admin.planStatus())?.state === 'running'; await sleep(200)) await check();
    };
    await checkDuringPlan();
    await client.admin.reshard({ shards: 1 });
    await checkDuringPlan();
    expect(cluster.node('n1').maps.map!.shards).toHaveLength(1);
    await sleep(20_000);
    await check();
  };
  await cluster.settle(play(), 200_000);
});

describe('a snapshot expires', () => {
  test('after a minute without use', { tags: 'slow' }, () =>
    simulate(async (scene) => {
      const [used, unused] = [await open(scene), await open(scene)];
      for (const _ of upTo(2)) {
        await scene.sleep(40_000);
        expect(await send(scene.cluster, `GET /v1/kv/k/a?snapshot=${used}`)).toMatchObject({ code: 'key_not_found' });
      }
      expect(await read(scene, `prefix=k/&snapshot=${unused}`)).toMatchObject(EXPIRED);
      expect([(await read(scene, `prefix=k/&snapshot=${used}`)).status, viewCount(scene)]).toEqual([200, 2]);
    }),
  );

  test('when it is released', () =>
    simulate(async (scene) => {
      const id = await open(scene);
      for (const node of ['n2', 'n1'])
        expect(await send(scene.cluster, `DELETE /v1/snapshots/${id}`, undefined, node)).toMatchObject({ status: 200 });
      expect(await read(scene, `prefix=k/&snapshot=${id}`)).toMatchObject(EXPIRED);
      expect(await send(scene.cluster, `POST /v1/snapshots/${id}/renew`)).toMatchObject(EXPIRED);
    }));

  test('when its node is down, and after that node has restarted', { tags: 'slow' }, () =>
    simulate(async (scene) => {
      const id = await open(scene);
      scene.cluster.kill('n1');
      expect(await read(scene, `prefix=k/&snapshot=${id}`, 'n2')).toMatchObject(EXPIRED);
      await scene.cluster.boot('n1');
      await scene.sleep(3_000);
      expect(await read(scene, `prefix=k/&snapshot=${id}`, 'n2')).toMatchObject(EXPIRED);
    }),
  );

  test('when a node that holds one of its views is down', { tags: 'slow' }, () =>
    simulate(
      async (scene) => {
        const { cluster } = scene;
        const origin = cluster.nodes.find(({ host }) => !host.has(1))!.maps;
        const self = ['n1', 'n2', 'n3', 'n4', 'n5'].find((id) => cluster.node(id).maps === origin)!;
        const id = await open(scene, 'prefix=k/', self);
        const holder = origin.replicasOf(1).find((node) => cluster.node(node).viewHolder.views.isPinned(1))!;
        cluster.kill(holder);
        const page = await read(scene, `prefix=k/&snapshot=${id}`, self);
        expect(page).toMatchObject({ ...EXPIRED, detail: expect.stringContaining(holder) });
      },
      { nodes: 5 },
    ),
  );

  test('when half of the spare disk space has gone, long before writes are rejected', () =>
    simulate(async (scene) => {
      const setFree = (gibibytes: number) =>
        vi
          .spyOn(scene.cluster.machine('n1').disk, 'space')
          .mockReturnValue({ totalBytes: 200 * 2 ** 30, freeBytes: gibibytes * 2 ** 30 });
      setFree(100);
      const id = await open(scene);
      const statusWith = async (gibibytes: number) => {
        setFree(gibibytes);
        await scene.sleep(600);
        return (await read(scene, `prefix=k/&snapshot=${id}`)).status;
      };
      expect([await statusWith(70), await statusWith(45)]).toEqual([200, 410]);
    }));
});

describe('a client that opens snapshots in a loop', () => {
  test('loses the ones that it has not used, and keeps the one that it reads', { tags: 'slow' }, () =>
    simulate(async (scene) => {
      const [used, abandoned] = [await open(scene), await open(scene)];
      for (const _ of upTo(100)) {
        expect(await open(scene)).toBeDefined();
        expect(await read(scene, `prefix=k/&snapshot=${used}`)).toMatchObject({ status: 200 });
      }
      expect(await read(scene, `prefix=k/&snapshot=${abandoned}`)).toMatchObject(EXPIRED);
      expect(viewCount(scene)).toBeLessThanOrEqual(2 * 32);
    }),
  );

  test('keeps the one that it has opened for a view while it abandons those of lists', { tags: 'slow' }, () =>
    simulate(async (scene) => {
      const held = await open(scene);
      for (const _ of upTo(70)) expect(await read(scene, 'prefix=k/&snapshot=true')).toMatchObject({ status: 200 });
      expect(await read(scene, `prefix=k/&snapshot=${held}`)).toMatchObject({ status: 200 });
    }),
  );

  test('does not keep a nearly full disk from being reclaimed', { tags: 'slow' }, () =>
    simulate(async (scene) => {
      const { cluster } = scene;
      const { viewHolder } = cluster.node('n1');
      const outcomes: string[] = [];
      vi.spyOn(cluster.replica('n1', 1).engine, 'reclaim').mockImplementation(async () => {
        const outcome = viewHolder.views.isPinned(1) ? 'pinned' : 'done';
        outcomes.push(outcome);
        return outcome;
      });
      await open(scene);
      cluster.machine('n1').disk.nearlyFull = true;
      for (; !outcomes.includes('done'); await scene.sleep(100)) expect(await open(scene)).toBeDefined();
      expect(outcomes).toEqual(['pinned', 'done']);
    }),
  );

  test('slows the transactions in their range by less than a fifth', { tags: 'slow' }, () =>
    simulate(async (scene) => {
      const { cluster, other } = scene;
      const transfers = async (readers: number) => {
        const untilMs = cluster.scheduler.nowMs + 4_000;
        const counts = { written: 0, opened: 0 };
        const repeat = async (step: () => Promise<unknown>, counter: keyof typeof counts) => {
          for (; cluster.scheduler.nowMs < untilMs; counts[counter]++) await step();
        };
        const writers = upTo(3).map((i) => {
          const [from, to] = [keyOn(cluster, 1, `k/${i}`), keyOn(cluster, 2, `k/${i}`)];
          return repeat(() => other.txn().incr(from, -1).incr(to).commit(), 'written');
        });
        const audit = async (client: Scene['client']) => {
          const items = await Array.fromAsync(client.list({ prefix: 'k/', pageSize: 2, snapshot: true }));
          expect(items.reduce((sum, { value }) => sum + Number(`${value}`), 0)).toBe(0);
        };
        const { client } = new TappedClient(cluster, { timeoutMs: 60_000 });
        await Promise.all([...writers, ...upTo(readers).map(() => repeat(() => audit(client), 'opened'))]);
        return counts;
      };
      const [alone, beside] = [await transfers(0), await transfers(8)];
      expect(beside.opened).toBeGreaterThan(20);
      expect(beside.written / alone.written).toBeGreaterThan(0.8);
    }),
  );
});

describe('a transact that only reads', () => {
  /** Runs a function whose keys change during every run. */
  async function audit({ client, other }: Scene, prefixes: (run: number) => string[], writes = false) {
    let runs = 0;
    const rewrite = () => other.txn().incr('a/x', -1).incr('b/x').commit();
    await rewrite();
    const total = await client.transact(
      async (tx) => {
        const values = [(await tx.get('a/x'))!.value];
        await rewrite();
        for (const prefix of prefixes(++runs)) values.push(...(await tx.list({ prefix })).map(({ value }) => value!));
        if (writes) tx.put('c', '');
        return values.reduce((sum, value) => sum + Number(`${value}`), 0);
      },
      { timeoutMs: 3_000 },
    );
    return { total, runs };
  }

  test('falls back to a snapshot, and releases it', () =>
    simulate(async (scene) => {
      const { total, runs } = await audit(scene, () => ['b/']);
      await scene.sleep(100);
      expect([total, viewCount(scene)]).toEqual([0, 0]);
      expect(runs).toBeLessThanOrEqual(4);
    }));

  test('does not trust a run that has read beyond its snapshot', () =>
    simulate(async (scene) => {
      const hasOpened = () => scene.tap.sent.some(({ url }) => url.includes('/v1/snapshots'));
      expect(await audit(scene, () => [hasOpened() ? 'b/' : 'a/y'])).toMatchObject({ total: 0 });
    }));

  test('runs again if its snapshot is lost', () =>
    simulate(async (scene) => {
      let hasLost = false;
      const prefixes = () => {
        if (!hasLost && viewCount(scene) > 0) {
          for (const { viewHolder } of scene.cluster.nodes) viewHolder.views.releaseAll();
          hasLost = true;
        }
        return ['b/'];
      };
      expect([(await audit(scene, prefixes)).total, hasLost]).toEqual([0, true]);
    }));

  test('still fails if it writes', () =>
    simulate(async (scene) => {
      await expect(audit(scene, () => ['b/'], true)).rejects.toMatchObject({ code: 'precondition_failed' });
      expect(scene.tap.sent.filter(({ url }) => url.includes('snapshot'))).toEqual([]);
    }));
});
