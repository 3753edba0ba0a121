/** Stops the split of a one-shard cluster at a chosen stage. The key `a` goes to s2, and `b` stays on s1. */
import { onTestFinished, vi } from 'vitest';
import { SplitMembers } from '../../../src/kv/reshard/migration/split-members.js';
import { Forker } from '../../../src/raft/runtime/forker.js';
import { CONTROLLER_GROUP } from '../../../src/shardctrl/index.js';
import { SimCluster, unwrap } from '../../support/sim-cluster.js';
import { dropMessages } from '../../support/transport/raft-frames.js';
import { afterFirst } from '../txn/helpers.js';

/** The new shard is in the map; the source has committed the split; the new shard serves, but is not published. */
export type Stage = 'planned' | 'committed' | 'serving';

export async function oneShard(nodes = 3): Promise<SimCluster> {
  const cluster = await SimCluster.healthy({ nodes, shards: 1 });
  for (const key of ['a', 'b']) await cluster.put('n1', key, '0');
  return cluster;
}

export async function startSplit(cluster: SimCluster): Promise<void> {
  unwrap(await cluster.settle(cluster.node('n1').admin.reshard({ shards: 2, dry_run: false }, 8_000)));
}

/** Starts a split and waits until it has reached `stage`. Returns the function that lets it continue. */
export async function stallSplit(cluster: SimCluster, stage: Stage): Promise<() => void> {
  const resume = block(cluster, stage);
  onTestFinished(resume);
  await startSplit(cluster);
  const reached = {
    planned: () => cluster.nodes.every(({ maps }) => maps.shard(2) !== undefined),
    committed: () => cluster.shard(1).pendingSplits().length > 0,
    serving: () => cluster.leaderOf(2) !== null,
  };
  await cluster.until(reached[stage], `the split to be ${stage}`);
  return resume;
}

function block(cluster: SimCluster, stage: Stage): () => void {
  if (stage === 'planned') return vi.spyOn(SplitMembers.prototype, 'run').mockResolvedValue(false).mockRestore;
  if (stage === 'committed') return vi.spyOn(Forker.prototype, 'offer').mockReturnValue().mockRestore;
  const { network } = cluster;
  afterFirst(cluster, 'split', () => network.filterRaft((frame) => dropMessages(frame, CONTROLLER_GROUP, () => true)));
  return () => network.filterRaft(null);
}
