/**
 * Restarts the controller's drivers by changing its leader. The membership driver reads its settings at startup and
 * remembers failed nodes for ten minutes, so some scenarios need a fresh one.
 */
import type { NodeId } from '../../../../src/raft/index.js';
import { CONTROLLER_GROUP, DRIVER_DEFAULTS } from '../../../../src/shardctrl/index.js';
import type { Run } from '../../cluster/run-context.js';
import { newestLeaderOf } from '../../invariants/invariant.js';
import { leaderNodeOf, membersOf } from './membership.js';

const HAND_OVER_MS = 3_000;

/** Gives the controller a new leadership on a node outside `not`. Returns false if that fails. */
export async function beginOffice(run: Run, not: readonly (NodeId | undefined)[] = []): Promise<boolean> {
  const others = (): readonly NodeId[] =>
    membersOf(run, CONTROLLER_GROUP).filter((node) => node !== leaderNodeOf(run, CONTROLLER_GROUP));
  const heir = (): NodeId | undefined => others().find((node) => !not.includes(node));
  // If only the current leader qualifies, transfer away and back.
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
 * Shortens the learner timeout for drivers started during `body`, since the default of 30 s is expensive to simulate.
 * Replaces the driver afterwards.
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
