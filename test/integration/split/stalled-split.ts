/** Stops the split of a one-shard cluster at a chosen stage. The key `a` goes to s2, and `b` stays on s1. */
import { onTestFinished, vi } from 'vitest';
import { Rpc } from '../../../src/kv/cluster/rpc/rpc.ts';
import { Method } from '../../../src/kv/cluster/rpc/typed-rpc.ts';
import { MigrationSource } from '../../../src/kv/reshard/migration/source.ts';
import { CONTROLLER_GROUP, SlotState } from '../../../src/shardctrl/index.ts';
import { SimEngines } from '../../support/engine/sim-engine.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { dropMessages } from '../../support/transport/raft-frames.ts';
import { afterFirst } from '../txn/helpers.ts';

/**
 * The new shard is in the map; its replicas are blank although the source is exporting; it has a leader and is
 * importing; it serves, but is not published.
 */
export type Stage = 'planned' | 'forking' | 'importing' | 'serving';

export async function oneShard(nodes = 3): Promise<SimCluster> {
  const cluster = await SimCluster.healthy({ nodes, shards: 1 });
  for (const key of ['a', 'b']) await cluster.put('n1', key, '0');
  return cluster;
}

export async function startSplit(cluster: SimCluster, options: { max_pause_ms?: number } = {}): Promise<void> {
  unwrap(await cluster.settle(cluster.node('n1').admin.reshard({ shards: 2, dry_run: false, ...options }, 8_000)));
}

/** Starts a split and waits until it has reached `stage`. Returns the function that lets it continue. */
export async function stallSplit(cluster: SimCluster, stage: Stage): Promise<() => void> {
  const resume = block(cluster, stage);
  onTestFinished(resume);
  await startSplit(cluster);
  const reached = {
    planned: () => cluster.nodes.every(({ maps }) => maps.shard(2) !== undefined),
    forking: () => cluster.nodes.filter(({ host }) => host.isForking(2)).length === 3,
    importing: () => cluster.leaderOf(2) !== null,
    serving: () => cluster.leaderOf(2) !== null && cluster.shard(2).countIn(SlotState.Own) > 0,
  };
  await cluster.until(reached[stage], `the split to be ${stage}`);
  return resume;
}

/** Delays every checkpoint, after its files are pinned, until the promise from `done` resolves. */
export function delayCheckpoints(done: () => Promise<unknown>): () => void {
  const { checkpoint } = SimEngines.prototype;
  const spy = vi.spyOn(SimEngines.prototype, 'checkpoint').mockImplementation(async function (
    this: SimEngines,
    ...args
  ) {
    const engine = await checkpoint.apply(this, args);
    await done();
    return engine;
  });
  return () => spy.mockRestore();
}

function block(cluster: SimCluster, stage: Stage): () => void {
  const { network } = cluster;
  switch (stage) {
    case 'planned': {
      const { request } = Rpc.prototype;
      const spy = vi.spyOn(Rpc.prototype, 'request').mockImplementation(function (this: Rpc, ...args) {
        return args[1].id === Method.SplitStep ? Promise.resolve({ kind: 'lost' } as never) : request.apply(this, args);
      });
      return () => spy.mockRestore();
    }
    case 'forking': {
      let resume!: () => void;
      const resumed = new Promise<void>((resolve) => {
        resume = resolve;
      });
      const restore = delayCheckpoints(() => resumed);
      return () => [restore, resume].forEach((each) => void each());
    }
    case 'importing': {
      // As if a transaction held a lock in the slots.
      const value = { kind: 'rejected', shard: 1, reason: { kind: 'busy' } } as const;
      const spy = vi.spyOn(MigrationSource.prototype, 'cutOver').mockResolvedValue({ ok: true, value });
      return () => spy.mockRestore();
    }
    case 'serving':
      afterFirst(cluster, 'freeze', () =>
        network.filterRaft((frame) => dropMessages(frame, CONTROLLER_GROUP, () => true)),
      );
      return () => network.filterRaft(null);
  }
}
