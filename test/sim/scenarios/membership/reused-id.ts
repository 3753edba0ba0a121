/** Drains a node that is running or down, and starts it again on its old disk or an empty one, with crashes. */
import { incarnationOf } from '../../../../src/shardctrl/index.ts';
import { TIMEOUT_MS } from '../../cluster/admin-calls.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { canSpareANode } from '../helpers/drain.ts';
import { awaitSettled, MIN_MEMBERS, mapOf, tryAdmin } from '../helpers/membership.ts';
import type { Scenario } from '../scenario.ts';

/** Sometimes within the grace period of a removed node, and sometimes after it. */
const MAX_ABSENCE_MS = 5_000;
/** About the time that a node needs to join. */
const MAX_LIFETIME_MS = 1_500;
/** Longer than the controller waits for further nodes to join. */
const QUIET_MS = 5_000;

export const reusedId: Scenario = {
  randomLabel: 'reused id',
  probability: 0.6,
  async play(context, random) {
    const { cluster, fail, until } = context;
    if (!canSpareANode(context)) return;
    const { nodes, shards } = mapOf(context);
    const { id, incarnation } = random.pick(nodes);
    const node = cluster.node(id);
    if ((await tryAdmin(context, (admin) => admin.removeNode({ id }, TIMEOUT_MS))) === null) return;
    if (random.chance(0.5) && shards.every(({ members }) => members.length >= MIN_MEMBERS)) node.crash('power-cut');
    if (!(await until(() => mapOf(context).gone.includes(id), RECOVERY_TIMEOUT_MS)))
      return fail(`the drain of ${id} did not finish: ${cluster.describe()}`);
    await until(() => false, random.between(0, MAX_ABSENCE_MS));
    node.crash('kill');
    // An empty disk has no saved peers, so one of the configured nodes must still be a member.
    const isSeed = (peer: string): boolean => node.joins?.includes(peer) ?? cluster.node(peer).isInitialMember;
    if (random.chance(0.4) && mapOf(context).nodes.some((peer) => isSeed(peer.id))) {
      node.wipe();
      node.markReplaced();
    }
    for (let crashes = random.int(0, 2); crashes > 0; crashes--) {
      node.start();
      await until(() => false, random.between(0, MAX_LIFETIME_MS));
      node.crash(random.pick(['kill', 'power-cut'] as const));
    }
    node.start();
    const hasReturned = (): boolean => (incarnationOf(mapOf(context), id) ?? incarnation) !== incarnation;
    if (!(await until(hasReturned, RECOVERY_TIMEOUT_MS))) return fail(`${id} did not return: ${cluster.describe()}`);
    // Replicas now move to the node, with pauses in between. Later scenarios rely on members that stay in place.
    for (let epoch = 0; epoch < mapOf(context).epoch && (await awaitSettled(context, `${id} returned`));) {
      epoch = mapOf(context).epoch;
      await until(() => mapOf(context).epoch > epoch, QUIET_MS);
    }
  },
};
