/** A follower applies a split only after it has received the new shard as a snapshot. The fork must not reset it. */
import { shardName } from '../../../../src/shardctrl/index.ts';
import { dropMessages } from '../../../support/transport/raft-frames.ts';
import { TIMEOUT_MS } from '../../cluster/admin-calls.ts';
import { healthyShards } from '../helpers/healthy-shards.ts';
import { mapOf } from '../helpers/membership.ts';
import { largestShard, splitOff } from '../helpers/small-reshards.ts';
import type { Scenario } from '../scenario.ts';

const LAG_MS = 8_000;

export const lateFork: Scenario = {
  randomLabel: 'late fork',
  probability: 0.05,
  async play(context, random) {
    const { network, scheduler } = context;
    const source = healthyShards(context, 3).find(({ id }) => shardName(id) === largestShard(mapOf(context)));
    if (source === undefined) return;
    const { node } = random.pick(source.followers);
    const endMs = scheduler.nowMs + LAG_MS;
    network.filterRaft((frame, _, to) => dropMessages(frame, source.id, () => to === node && scheduler.nowMs < endMs));
    await splitOff(context, mapOf(context), 1, TIMEOUT_MS);
    network.filterRaft(null);
    await context.until(() => context.cluster.replicasAgree(), LAG_MS);
  },
};
