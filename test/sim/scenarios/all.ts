/**
 * Lists and runs the scenarios. Each is drawn independently. Append new ones, so that they cannot affect earlier ones.
 */

import { RECOVERY_TIMEOUT_MS } from '../cluster/run-context.ts';
import { coldCorruption } from './disk/cold-corruption.ts';
import { crashDuringSegmentRoll } from './disk/crash-during-segment-roll.ts';
import { logSpaceReclaimed } from './disk/log-space-reclaimed.ts';
import { nearlyFullDisks } from './disk/nearly-full-disks.ts';
import { outgrownDisk } from './disk/outgrown-disk.ts';
import { stalledLeaderEngine } from './disk/stalled-leader-engine.ts';
import { truncatedBatch } from './disk/truncated-batch.ts';
import { verifiedWhileStalled } from './disk/verified-while-stalled.ts';
import { endedLeases } from './expiry/ended-leases.ts';
import { expiryOnFullDisks } from './expiry/expiry-on-full-disks.ts';
import { expiryWithStalledEngine } from './expiry/expiry-with-stalled-engine.ts';
import { wrongClocks } from './expiry/wrong-clocks.ts';
import { lateReleases, lateWrites } from './idempotency/late-requests.ts';
import { reElectedLeader } from './idempotency/re-elected-leader.ts';
import { repeatedWrites } from './idempotency/repeated-writes.ts';
import { suspendedClient } from './idempotency/suspended-client.ts';
import { writeAfterSuspend } from './idempotency/write-after-suspend.ts';
import { drainAcrossZones } from './membership/drain-across-zones.ts';
import { drainOfRequiredNode } from './membership/drain-of-required-node.ts';
import { drainToAvoidedNode } from './membership/drain-to-avoided-node.ts';
import { lateLearner } from './membership/late-learner.ts';
import { leaderRemovalWithMemberDown } from './membership/leader-removal-with-member-down.ts';
import { pinnedLeader } from './membership/pinned-leader.ts';
import { replicationFactor } from './membership/replication-factor.ts';
import { reusedId } from './membership/reused-id.ts';
import { slowLearner } from './membership/slow-learner.ts';
import { startWithOldMap } from './membership/start-with-old-map.ts';
import { stopOfRequiredNode } from './membership/stop-of-required-node.ts';
import { cancelledSlowCopy } from './migration/cancelled-slow-copy.ts';
import { emptyShardMerge } from './migration/empty-shard-merge.ts';
import { lateBalance } from './migration/late-balance.ts';
import { lateFork } from './migration/late-fork.ts';
import { leaderlessSource } from './migration/leaderless-source.ts';
import { outOfOrderBatches } from './migration/out-of-order-batches.ts';
import { resumedCopy } from './migration/resumed-copy.ts';
import { returningSlot } from './migration/returning-slot.ts';
import { shardWithoutSlots } from './migration/shard-without-slots.ts';
import { catchUpUnderWrites } from './raft/catch-up-under-writes.ts';
import { deposedLeaderHeartbeats } from './raft/deposed-leader-heartbeats.ts';
import { lostTimeoutNow } from './raft/lost-timeout-now.ts';
import { slowEverywhere, slowLeader } from './raft/slow-members.ts';
import { snapshotOverBacklog } from './raft/snapshot-over-backlog.ts';
import { pipelinesDuringOutage } from './routing/pipelines-during-outage.ts';
import { readsAtDeposedLeader } from './routing/reads-at-deposed-leader.ts';
import { readsThroughNonMember } from './routing/reads-through-non-member.ts';
import { removedLeaderHint } from './routing/removed-leader-hint.ts';
import { staleReadAfterSuspend } from './routing/stale-read-after-suspend.ts';
import { staleReadAtLaggingFollower } from './routing/stale-read-at-lagging-follower.ts';
import type { Scenario, ScenarioContext } from './scenario.ts';

export const SCENARIOS = {
  logSpaceReclaimed,
  crashDuringSegmentRoll,
  nearlyFullDisks,
  expiryOnFullDisks,
  deposedLeaderHeartbeats,
  verifiedWhileStalled,
  snapshotOverBacklog,
  cancelledSlowCopy,
  resumedCopy,
  returningSlot,
  lostTimeoutNow,
  startWithOldMap,
  lateBalance,
  pinnedLeader,
  slowLearner,
  lateLearner,
  leaderRemovalWithMemberDown,
  drainAcrossZones,
  drainToAvoidedNode,
  expiryWithStalledEngine,
  leaderlessSource,
  emptyShardMerge,
  outOfOrderBatches,
  readsThroughNonMember,
  removedLeaderHint,
  readsAtDeposedLeader,
  truncatedBatch,
  repeatedWrites,
  drainOfRequiredNode,
  staleReadAfterSuspend,
  replicationFactor,
  stalledLeaderEngine,
  outgrownDisk,
  catchUpUnderWrites,
  reusedId,
  slowLeader,
  slowEverywhere,
  wrongClocks,
  stopOfRequiredNode,
  // These two leave the wall clocks far ahead, so no later scenario may restart a node.
  writeAfterSuspend,
  suspendedClient,
  reElectedLeader,
  shardWithoutSlots,
  staleReadAtLaggingFollower,
  lateFork,
  pipelinesDuringOutage,
  // This one leaves a disk marked as corrupt, which most scenarios do not accept.
  coldCorruption,
  lateWrites,
  lateReleases,
  endedLeases,
} satisfies Record<string, Scenario>;

export type ScenarioName = keyof typeof SCENARIOS;

/** Runs the scenarios that the seed draws, or else `only`, for as long as `isPassing` holds. */
export async function runScenarios(context: ScenarioContext, isPassing: () => boolean, only?: string): Promise<void> {
  for (const [name, { randomLabel, probability, play }] of Object.entries(SCENARIOS)) {
    // The prefix is part of the stream label; changing it would change every seed.
    const random = context.random.fork(`epilogue ${randomLabel}`);
    const isDrawn = random.chance(probability);
    if (only === undefined ? !isDrawn : name !== only) continue;
    if (isPassing()) await settle(context, name);
    if (isPassing()) await play(context, random);
  }
}

async function settle({ cluster, until, fail }: ScenarioContext, next: string): Promise<void> {
  for (const node of cluster.nodes) if (!node.up && cluster.mustServe(node)) node.start();
  if (!(await until(() => cluster.isSettled(), RECOVERY_TIMEOUT_MS)))
    fail(`cluster did not settle before scenario ${next}: ${cluster.describe()}`);
}
