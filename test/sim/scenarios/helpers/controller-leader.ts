/**
 * Restarts the controller's drivers by changing its leader. The membership driver reads its settings at startup and
 * remembers failed nodes for ten minutes, so some scenarios need a fresh one.
 */
import type { NodeId } from '../../../../src/raft/index.ts';
import { CONTROLLER_GROUP, DRIVER_DEFAULTS } from '../../../../src/shardctrl/index.ts';
import type { RunContext } from '../../cluster/run-context.ts';
import { newestLeaderOf } from '../../invariants/invariant.ts';
import { leaderNodeOf, membersOf } from './membership.ts';

const TRANSFER_MS = 3_000;

/** Gives the controller a new leadership on a node outside `not`. Returns false if that fails. */
export async function restartDrivers(run: RunContext, not: readonly (NodeId | undefined)[] = []): Promise<boolean> {
  const others = (): readonly NodeId[] =>
    membersOf(run, CONTROLLER_GROUP).filter((node) => node !== leaderNodeOf(run, CONTROLLER_GROUP));
  const transferee = (): NodeId | undefined => others().find((node) => !not.includes(node));
  // If only the current leader qualifies, transfer away and back.
  if (transferee() === undefined && !(await transferTo(run, others()[0]))) return false;
  return transferTo(run, transferee());
}

async function transferTo(run: RunContext, transferee: NodeId | undefined): Promise<boolean> {
  const leader = newestLeaderOf(run.cluster.replicas(), CONTROLLER_GROUP);
  if (leader === undefined || transferee === undefined) return false;
  run.cluster.node(leader.node).clock!.run(() => void leader.replica.transferLeader(transferee));
  return run.until(() => leaderNodeOf(run, CONTROLLER_GROUP) === transferee, TRANSFER_MS);
}

/**
 * Shortens the learner timeout for drivers started during `body`, since the default of 30 s is expensive to simulate.
 * Replaces the driver afterwards.
 */
export async function withLearnerTimeout(run: RunContext, timeoutMs: number, body: () => Promise<void>): Promise<void> {
  const { learnerTimeoutMs } = DRIVER_DEFAULTS;
  Object.assign(DRIVER_DEFAULTS, { learnerTimeoutMs: timeoutMs });
  try {
    await body();
  } finally {
    Object.assign(DRIVER_DEFAULTS, { learnerTimeoutMs });
  }
  const leader = leaderNodeOf(run, CONTROLLER_GROUP);
  if (leader === undefined || (await restartDrivers(run))) return;
  run.cluster.node(leader).crash('kill');
  run.cluster.node(leader).start();
}
