/**
 * A driver of members remembers for ten minutes which nodes have failed it, and reads its settings when its office begins. So a scene that
 * counts on either has the controller change its leader first.
 */
import type { NodeId } from '../../../../src/raft/index.js';
import { CONTROLLER_GROUP, DRIVER_DEFAULTS } from '../../../../src/shardctrl/index.js';
import type { Run } from '../../cluster/run-context.js';
import { newestLeaderOf } from '../../invariants/invariant.js';
import { leaderNodeOf, membersOf } from './membership.js';

const HAND_OVER_MS = 3_000;

/** On none of the nodes `not`. False: it has not come about. */
export async function beginOffice(run: Run, not: readonly (NodeId | undefined)[] = []): Promise<boolean> {
  const others = (): readonly NodeId[] =>
    membersOf(run, CONTROLLER_GROUP).filter((node) => node !== leaderNodeOf(run, CONTROLLER_GROUP));
  const heir = (): NodeId | undefined => others().find((node) => !not.includes(node));
  // Where only he will do who has it, it goes there and back.
  if (heir() === undefined && !(await handTo(run, others()[0]))) return false;
  return handTo(run, heir());
}

async function handTo(run: Run, heir: NodeId | undefined): Promise<boolean> {
  const leader = newestLeaderOf(run.cluster.replicas(), CONTROLLER_GROUP);
  if (leader === undefined || heir === undefined) return false;
  run.cluster.node(leader.node).clock!.run(() => void leader.replica.transferLeader(heir));
  return run.until(() => leaderNodeOf(run, CONTROLLER_GROUP) === heir, HAND_OVER_MS);
}

/**
 * Offices that begin meanwhile wait only so long for a newcomer: half a minute would be most of what a scene costs. None of them
 * outlasts `scene`.
 */
export async function withPatience(run: Run, patienceMs: number, scene: () => Promise<void>): Promise<void> {
  const { learnerTimeoutMs } = DRIVER_DEFAULTS;
  Object.assign(DRIVER_DEFAULTS, { learnerTimeoutMs: patienceMs });
  try {
    await scene();
  } finally {
    Object.assign(DRIVER_DEFAULTS, { learnerTimeoutMs });
  }
  const impatient = leaderNodeOf(run, CONTROLLER_GROUP);
  if (impatient === undefined || (await beginOffice(run))) return;
  run.cluster.node(impatient).crash('kill');
  run.cluster.node(impatient).start();
}
