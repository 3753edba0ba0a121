/**
 * Makes the source unable to propose just as a cutover arrives, through a failed leadership transfer or a lost quorum.
 * The move must continue afterwards, even if the next leader is a node that rejected the request.
 */

import { MessageType } from '../../../../src/raft/core/index.ts';
import type { Message } from '../../../../src/raft/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { firstSlots, formatSlots, includesSlots, shardName } from '../../../../src/shardctrl/index.ts';
import { dropMessages } from '../../../support/transport/raft-frames.ts';
import { submitAdmin, TIMEOUT_MS } from '../../cluster/admin-calls.ts';
import { newestMap } from '../../cluster/newest-map.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { newestLeaderOf } from '../../invariants/invariant.ts';
import { REQUEST_TIMEOUT_MS } from '../helpers/client-requests.ts';
import { atFirstCutover } from '../helpers/cutover-trigger.ts';
import { healthyMap } from '../helpers/healthy-map.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

const MAX_SLOTS = 20;
const TRANSFER_PROBABILITY = 0.8;
/** A transfer times out after one election timeout, and a leader steps down within two. */
const DROP_MS = [1_500, 2_500] as const;

export const leaderlessSource: Scenario = {
  randomLabel: 'vacant source',
  probability: 0.05,
  async play(context, random) {
    const { cluster, fail, network, until } = context;
    const [from, to] = random.shuffle(healthyMap(context)?.shards.filter(({ slots }) => slots.length > 0) ?? []);
    if (from === undefined || to === undefined) return;
    const slots = firstSlots(from.slots, random.int(1, MAX_SLOTS));
    const move = { slots: formatSlots(slots), to: shardName(to.id), dry_run: false, max_pause_ms: TIMEOUT_MS };
    const hasArrived = (): boolean =>
      newestMap(cluster.nodes)!.shards.some((shard) => shard.id === to.id && includesSlots(shard.slots, slots));
    await atFirstCutover(
      () => disruptLeader(context, from.id, random),
      async () => {
        if (!(await submitAdmin(context, (admin) => [admin.move(move, TIMEOUT_MS)]))) return;
        if (!(await until(hasArrived, REQUEST_TIMEOUT_MS)))
          fail(`move is stuck although ${shardName(from.id)} has recovered: ${cluster.describe()}`);
        if (!(await until(() => cluster.isControllerIdle(), RECOVERY_TIMEOUT_MS)))
          fail(`move did not finish: ${cluster.describe()}`);
      },
    );
    network.filterRaft(null);
  },
};

function disruptLeader({ cluster, network, scheduler }: ScenarioContext, group: number, random: SeededRandom): void {
  const leader = newestLeaderOf(cluster.replicas(), group);
  if (leader === undefined) return;
  const transfers = random.chance(TRANSFER_PROBABILITY);
  const isLost = ({ type }: Message): boolean => !transfers || type === MessageType.TimeoutNow;
  const endMs = scheduler.nowMs + random.between(...DROP_MS);
  network.filterRaft((frame) => (scheduler.nowMs < endMs ? dropMessages(frame, group, isLost) : frame));
  if (!transfers) return;
  const transferee = random.pick(leader.replica.conf.voters.filter(({ node }) => node !== leader.node));
  cluster.node(leader.node).clock!.run(() => leader.replica.transferLeader(transferee.node));
}
