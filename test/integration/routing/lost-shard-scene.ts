/** A cluster in which one shard can lose its majority, with a key on that shard and two on a healthy one. */
import { expect } from 'vitest';
import { SimCluster } from '../../support/sim-cluster.ts';
import { SimRedis } from '../../support/sim-redis.ts';
import { sleep } from '../snapshot/helpers.ts';
import { keyOn } from '../txn/helpers.ts';

export const PROMPT_MS = 150;
export const LOST = 1;

/** Starts seven nodes with six shards. `lose` applies the fault to two members of `LOST`, and to no other majority. */
export async function start(fault: 'kill' | 'isolate') {
  const cluster = await SimCluster.healthy({ nodes: 7, shards: 6 });
  const { maps } = cluster.node('n1');
  const [survivor, ...victims] = maps.membersOf(LOST) as [string, string, string];
  const outsider = [...cluster.machines.keys()].find((id) => !maps.membersOf(LOST).includes(id))!;
  const healthy = maps.map!.shards.find(({ id }) => !victims.some((node) => maps.membersOf(id).includes(node)))!.id;
  // In a transaction, `first` is the anchor before `lost`, and `lost` before `last`.
  const [first, lost, last] = [healthy, LOST, healthy].map((shard, i) => keyOn(cluster, shard, `redis/0/${i}-`)) as [
    string,
    string,
    string,
  ];
  for (const key of [first, lost, last]) await cluster.put(survivor, key, '0');
  await cluster.untilApplied();
  const pass = (ms: number) => cluster.settle(sleep(cluster, ms));
  const lose = (): void => {
    for (const id of victims) cluster[fault](id);
  };
  const restore = async () => (fault === 'kill' ? cluster.start(victims[0]) : cluster.heal());
  const promptly = async <T>(run: () => Promise<T>): Promise<T> => {
    const startMs = cluster.scheduler.nowMs;
    const result = await run();
    expect(cluster.scheduler.nowMs - startMs, JSON.stringify(result)).toBeLessThan(PROMPT_MS);
    return result;
  };
  const redis = new SimRedis(cluster);
  /** Sends a pipeline whose keys are written as HTTP sees them. */
  const pipeline = (node: string, ...commands: string[]) =>
    redis.connect(node).run(...commands.map((command) => command.replaceAll('redis/0/', '')));
  const nodes = [survivor, outsider];
  return {
    cluster,
    healthy,
    nodes,
    survivor,
    outsider,
    victims,
    first,
    lost,
    last,
    pipeline,
    pass,
    lose,
    restore,
    promptly,
  };
}
