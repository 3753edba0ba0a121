/** Bounds the cost of controller queries and map distribution in a large, long-lived cluster. */

import { expect, it } from 'vitest';
import { serveController } from '../../../../src/kv/cluster/map/controller-service.ts';
import { MapWatcher, type MapWatcherOptions } from '../../../../src/kv/cluster/map/map-watcher.ts';
import { ShardMapCache } from '../../../../src/kv/cluster/map/shard-map-cache.ts';
import type { Handler } from '../../../../src/kv/cluster/rpc/rpc.ts';
import { pack, unpack } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import type { ShardMap } from '../../../../src/shardctrl/index.ts';
import { MemoryController } from '../../../shardctrl/support/memory-controller.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { stubRpc } from '../rpc/stub-rpc.ts';

const NODES = 100;
const failed = (error: unknown): never => expect.fail(String(error));

/** Returns a function that sends a request to a controller replica with this state. */
function leaderWith(machine: object): (from: string, request: Buffer) => Promise<Buffer> {
  const replica = { failure: null, machine, read: ({ ready }: { ready: () => void }) => ready() };
  let handler: Handler;
  const rpc = stubRpc({
    handle: (_method, registered) => {
      handler = registered;
    },
  });
  serveController({ clock: new SimClock(new SimScheduler()), host: { get: () => replica }, rpc } as never);
  return (from, request) => new Promise((resolve) => handler(from, request, (reply) => resolve(reply as Buffer)));
}

it('omits the history from a plan requested by id', async () => {
  const history = Array.from({ length: 10_000 }, (_, i) => ({ id: `p${i + 1}`, state: 'done', createdMs: i }));
  const plan = { id: 'p10000' };
  const send = leaderWith({
    plan: () => plan,
    latestPlan: () => plan,
    batches: () => [],
    history: () => history,
    shareBy: () => 'slots',
  });
  const one = await send('n2', pack({ op: 'plan', id: plan.id, brief: false }));
  expect(unpack(one)).toMatchObject({ value: { plan } });
  expect(one.length).toBeLessThan(1_000);
  expect(unpack(await send('n2', pack({ op: 'plan', id: null, brief: false })))).toMatchObject({
    value: { plan, history },
  });
});

it('encodes a map once for all nodes', async () => {
  const { map } = await MemoryController.cluster(NODES, 8);
  let packed = 0;
  const counted: ShardMap = {
    ...map,
    get clusterId() {
      packed++;
      return map.clusterId;
    },
  };
  const send = leaderWith({ map: () => counted, retired: () => [], retiredHistories: () => [] });
  const request = pack({ op: 'map', epoch: null });
  const responses = await Promise.all(map.nodes.map(({ id }) => send(id, request)));
  for (const response of responses)
    expect(unpack(response)).toEqual({ ok: true, value: { map, retired: [], histories: [] } });
  expect(packed).toBe(1);
});

/** Publishes 50 maps a second for 10 s. Returns the number of fetches and the final lag in epochs. */
async function followPlan(nodes: number): Promise<{ fetches: number; behind: number }> {
  const { map } = await MemoryController.cluster(nodes, 8);
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  const maps = new ShardMapCache();
  let [epoch, fetches] = [1, 0];
  const controller = {
    map: () => {
      fetches++;
      return new Promise((resolve) =>
        clock.after(1, () => resolve({ map: { ...map, epoch }, retired: [], histories: [] })),
      );
    },
  };
  const host = { get: () => undefined };
  const levels = { supported: Number.POSITIVE_INFINITY };
  const watcher = new MapWatcher({ clock, host, maps, controller, levels, failed } as unknown as MapWatcherOptions);
  watcher.start();
  const publish = (): void => {
    if (epoch < 500) clock.after(20, publish);
    watcher.observeEpoch(++epoch);
  };
  publish();
  await scheduler.runFor(20_000);
  const behind = epoch - maps.epoch;
  watcher.close();
  return { fetches, behind };
}

it('limits map fetches in a large cluster and still gets the last map', async () => {
  const few = await followPlan(6);
  expect(few.behind).toBe(0);
  const many = await followPlan(NODES);
  expect(many.behind).toBe(0);
  expect(many.fetches).toBeLessThan(30);
});
