/**
 * A hundred nodes and a thousand shards: a map takes milliseconds to pack and to read, all nodes without a replica of the controller want each
 * new one, and a plan makes dozens of them a second.
 */

import { expect, it } from 'vitest';
import { serveController } from '../../../src/kv/cluster/controller-service.js';
import { MapWatcher, type MapWatcherOptions } from '../../../src/kv/cluster/map-watcher.js';
import { ShardMapCache } from '../../../src/kv/cluster/shard-map-cache.js';
import type { Handler } from '../../../src/kv/rpc/rpc.js';
import { pack, unpack } from '../../../src/kv/rpc/typed-rpc.js';
import type { ShardMap } from '../../../src/shardctrl/index.js';
import { MemoryController } from '../../shardctrl/memory-controller.js';
import { SimClock, SimScheduler } from '../../support/clock.js';
import { stubRpc } from '../rpc/stub-rpc.js';

const NODES = 100;
const failed = (error: unknown): never => expect.fail(String(error));

/** How other nodes ask a leader of the controller that has this state. */
function leaderWith(machine: object): (from: string, request: Buffer) => Promise<Buffer> {
  const replica = { damage: null, machine, read: ({ ready }: { ready: () => void }) => ready() };
  let handler: Handler;
  const rpc = stubRpc({
    handle: (_method, registered) => {
      handler = registered;
    },
  });
  serveController({ clock: new SimClock(new SimScheduler()), host: { get: () => replica }, rpc } as never);
  return (from, request) => new Promise((resolve) => handler(from, request, (reply) => resolve(reply as Buffer)));
}

it('who follows one plan is not sent all those of the years before', async () => {
  const history = Array.from({ length: 10_000 }, (_, i) => ({ id: `p${i + 1}`, state: 'done', created_ms: i }));
  const plan = { id: 'p10000' };
  const ask = leaderWith({ plan: () => plan, latestPlan: () => plan, batches: () => [], history: () => history });
  const one = await ask('n2', pack({ op: 'plan', id: plan.id }));
  expect(unpack(one)).toMatchObject({ value: { plan } });
  expect(one.length).toBeLessThan(1_000);
  expect(unpack(await ask('n2', pack({ op: 'plan', id: null })))).toMatchObject({ value: { plan, history } });
});

it('a map that all nodes ask for at once is packed once', async () => {
  const { map } = await MemoryController.cluster(NODES, 8);
  let packed = 0;
  const counted: ShardMap = {
    ...map,
    get clusterId() {
      packed++;
      return map.clusterId;
    },
  };
  const ask = leaderWith({ map: () => counted, retired: () => [] });
  const request = pack({ op: 'map', epoch: null });
  const answers = await Promise.all(map.nodes.map(({ id }) => ask(id, request)));
  for (const answer of answers) expect(unpack(answer)).toEqual({ ok: true, value: { map, retired: [] } });
  expect(packed).toBe(1);
});

/** How many maps a node asks for in ten seconds of a plan that makes fifty a second, and how far behind it is then. */
async function watched(nodes: number): Promise<{ asked: number; behind: number }> {
  const { map } = await MemoryController.cluster(nodes, 8);
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  const maps = new ShardMapCache();
  let [epoch, asked] = [1, 0];
  const controller = {
    map: () => {
      asked++;
      return new Promise((resolve) => clock.after(1, () => resolve({ map: { ...map, epoch }, retired: [] })));
    },
  };
  const host = { get: () => undefined };
  const watcher = new MapWatcher({ clock, host, maps, controller, failed } as unknown as MapWatcherOptions);
  watcher.start();
  const publish = (): void => {
    if (epoch < 500) clock.after(20, publish);
    watcher.observeEpoch(++epoch);
  };
  publish();
  await scheduler.runFor(20_000);
  const behind = epoch - maps.epoch;
  watcher.close();
  return { asked, behind };
}

it('a node of many does not read one map after the other while a plan runs, and has the last one', async () => {
  const few = await watched(6);
  expect(few.behind).toBe(0);
  const many = await watched(NODES);
  expect(many.behind).toBe(0);
  expect(many.asked).toBeLessThan(30);
});
