/**
 * A drain that has been taken ends, and leaves nothing on the node's disk (F24): also where the node takes a while to learn for certain
 * that its last replica is wanted no more, and answers all along.
 */
import { Method } from '../../../../src/kv/rpc/typed-rpc.js';
import type { NodeId } from '../../../../src/raft/index.js';
import { groupsOf, type ShardMap } from '../../../../src/shardctrl/index.js';
import type { SimRandom } from '../../../support/random.js';
import { requestedMethod } from '../../../support/rpc-frames.js';
import { TIMEOUT_MS } from '../../cluster/admin-calls.js';
import { CALM_LIMIT_MS, type Run } from '../../cluster/run-context.js';
import { isAllWell, MEMBERS_MIN, mapOf, order } from './membership.js';

const LEARNS_LATE = 0.6;
/** The driver looks once a second whether a node can go. */
const LATE_MS = 1_500;

/** Without any one of its nodes all groups can be as large as they are. */
export function canSpareANode(run: Run): boolean {
  const { nodes, shards } = mapOf(run);
  return isAllWell(run) && nodes.length > Math.max(MEMBERS_MIN, ...shards.map(({ members }) => members.length));
}

/** `watch` is called again and again meanwhile. */
export async function drain(run: Run, id: NodeId, random: SimRandom, watch = (): void => {}): Promise<void> {
  const { cluster, fail, network, until } = run;
  if ((await order(run, (admin) => admin.removeNode({ id }, TIMEOUT_MS))) === null) return;
  const forget = random.chance(LEARNS_LATE) ? holdUpLastWord(run, id) : () => {};
  const hasLeft = await until(() => {
    watch();
    return cluster.gone().includes(id);
  }, CALM_LIMIT_MS);
  forget();
  network.clearRpcDelays();
  if (!hasLeft) return fail(`the drain of ${id} does not end: ${cluster.describe()}`);
  if (!(await until(() => cluster.node(id).engines.length === 0, CALM_LIMIT_MS)))
    fail(`${id} was there all along, and has left with ${cluster.node(id).engines.join(', ')} on its disk`);
}

/** Questions to the controller are late from the moment in which anybody has a map that gives the node nothing. The answer calls it off. */
function holdUpLastWord({ cluster, network }: Run, id: NodeId): () => void {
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
    for (const forget of listeners) forget?.();
  };
}
