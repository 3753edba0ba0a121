/**
 * Drains a node and checks that it is removed with an empty disk, even if it is slow to confirm the removal of its last
 * replica.
 */

import { Method } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import type { NodeId } from '../../../../src/raft/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { groupsOf, type ShardMap } from '../../../../src/shardctrl/index.ts';
import { requestedMethod } from '../../../support/transport/rpc-frames.ts';
import { TIMEOUT_MS } from '../../cluster/admin-calls.ts';
import { RECOVERY_TIMEOUT_MS, type RunContext } from '../../cluster/run-context.ts';
import { isFaultTolerant, MIN_MEMBERS, mapOf, tryAdmin } from './membership.ts';

const DELAY_PROBABILITY = 0.6;
/** Longer than the 1 s interval at which the driver checks whether the node can be removed. */
const LATE_MS = 1_500;

/** True if every group can keep its size with one node fewer. */
export function canSpareANode(run: RunContext): boolean {
  const { nodes, shards } = mapOf(run);
  return isFaultTolerant(run) && nodes.length > Math.max(MIN_MEMBERS, ...shards.map(({ members }) => members.length));
}

/** Calls `watch` repeatedly during the drain. */
export async function drain(run: RunContext, id: NodeId, random: SeededRandom, watch = (): void => {}): Promise<void> {
  const { cluster, fail, network, until } = run;
  if ((await tryAdmin(run, (admin) => admin.removeNode({ id }, TIMEOUT_MS))) === null) return;
  const unsubscribe = random.chance(DELAY_PROBABILITY) ? delayRemovalCheck(run, id) : () => {};
  const hasLeft = await until(() => {
    watch();
    return cluster.removedNodes().includes(id);
  }, RECOVERY_TIMEOUT_MS);
  unsubscribe();
  network.clearRpcDelays();
  if (!hasLeft) return fail(`the drain of ${id} did not finish: ${cluster.describe()}`);
  if (!(await until(() => cluster.node(id).engines.names().length === 0, RECOVERY_TIMEOUT_MS)))
    fail(`${id} was removed with ${cluster.node(id).engines.names().join(', ')} still on its disk`);
}

/** Delays controller requests as soon as any map shows the node without replicas. Returns a cancel function. */
function delayRemovalCheck({ cluster, network }: RunContext, id: NodeId): () => void {
  const isEmptied = (map: ShardMap): boolean =>
    groupsOf(map).every(([, { members }]) => members.every(({ node }) => node !== id));
  let held = false;
  const listeners = cluster.nodes.map(({ node }) =>
    node?.maps.onChange(() => {
      if (held || !isEmptied(node.maps.map!)) return;
      held = true;
      network.delayRpc((frame) => requestedMethod(frame) === Method.Controller, LATE_MS);
    }),
  );
  return () => {
    for (const unsubscribe of listeners) unsubscribe?.();
  };
}
