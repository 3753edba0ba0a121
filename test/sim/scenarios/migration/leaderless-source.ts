/**
 * Makes the source unable to propose just as a cutover arrives, through a failed leadership transfer or a lost quorum.
 * The move must continue afterwards, even if the next leader is a node that rejected the request.
 */
import { MessageType } from '../../../../src/raft/core/index.js';
import type { Message } from '../../../../src/raft/index.js';
import { firstSlots, formatSlots, includesSlots, shardName } from '../../../../src/shardctrl/index.js';
import { without } from '../../../support/raft-frames.js';
import type { SimRandom } from '../../../support/random.js';
import { ask, TIMEOUT_MS } from '../../cluster/admin-calls.js';
import { newestMap } from '../../cluster/newest-map.js';
import { CALM_LIMIT_MS } from '../../cluster/run-context.js';
import { newestLeaderOf } from '../../invariants/invariant.js';
import { PATIENCE_MS } from '../helpers/client-requests.js';
import { atFirstCutOver } from '../helpers/cutover-trigger.js';
import { unharmedMap } from '../helpers/healthy-map.js';
import type { Epilogue, Stage } from '../scenario.js';

const SLOTS_MAX = 20;
const HANDS_OVER = 0.8;
/** A transfer times out after one election timeout, and a leader steps down within two. */
const UNHEARD_MS = [1_500, 2_500] as const;

export const vacantSource: Epilogue = {
  name: 'vacant source',
  likelihood: 0.05,
  async play(stage, random) {
    const { cluster, fail, network, until } = stage;
    const [from, to] = random.shuffle(unharmedMap(stage)?.shards.filter(({ slots }) => slots.length > 0) ?? []);
    if (from === undefined || to === undefined) return;
    const slots = firstSlots(from.slots, random.int(1, SLOTS_MAX));
    const move = { slots: formatSlots(slots), to: shardName(to.id), dry_run: false, max_pause_ms: TIMEOUT_MS };
    const hasArrived = (): boolean =>
      newestMap(cluster.nodes)!.shards.some((shard) => shard.id === to.id && includesSlots(shard.slots, slots));
    await atFirstCutOver(
      () => vacate(stage, from.id, random),
      async () => {
        if (!(await ask(stage, (admin) => [admin.move(move, TIMEOUT_MS)]))) return;
        if (!(await until(hasArrived, PATIENCE_MS)))
          fail(`move is stuck although ${shardName(from.id)} has recovered: ${cluster.describe()}`);
        if (!(await until(() => cluster.planOver(), CALM_LIMIT_MS))) fail(`move did not finish: ${cluster.describe()}`);
      },
    );
    network.filterRaft(null);
  },
};

function vacate({ cluster, network, scheduler }: Stage, group: number, random: SimRandom): void {
  const leader = newestLeaderOf(cluster.replicas(), group);
  if (leader === undefined) return;
  const handsOver = random.chance(HANDS_OVER);
  const isLost = ({ type }: Message): boolean => !handsOver || type === MessageType.TimeoutNow;
  const endMs = scheduler.nowMs + random.between(...UNHEARD_MS);
  network.filterRaft((frame) => (scheduler.nowMs < endMs ? without(frame, group, isLost) : frame));
  if (!handsOver) return;
  const heir = random.pick(leader.replica.conf.voters.filter(({ node }) => node !== leader.node));
  cluster.node(leader.node).clock!.run(() => leader.replica.transferLeader(heir.node));
}
