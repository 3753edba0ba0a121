/**
 * Lists and runs the scenarios. Each is drawn independently. Append new ones, so that they cannot affect earlier ones.
 */

import { RECOVERY_TIMEOUT_MS } from '../cluster/run-context.js';
import { coldCorruption } from './disk/cold-corruption.js';
import { crashDuringSegmentRoll } from './disk/crash-during-segment-roll.js';
import { logSpaceReclaimed } from './disk/log-space-reclaimed.js';
import { nearlyFullDisks } from './disk/nearly-full-disks.js';
import { outgrownDisk } from './disk/outgrown-disk.js';
import { stalledLeaderEngine } from './disk/stalled-leader-engine.js';
import { truncatedBatch } from './disk/truncated-batch.js';
import { verifiedWhileStalled } from './disk/verified-while-stalled.js';
import { endedLeases } from './expiry/ended-leases.js';
import { expiryOnFullDisks } from './expiry/expiry-on-full-disks.js';
import { expiryWithStalledEngine } from './expiry/expiry-with-stalled-engine.js';
import { wrongClocks } from './expiry/wrong-clocks.js';
import { lateReleases, lateWrites } from './idempotency/late-requests.js';
import { reElectedLeader } from './idempotency/re-elected-leader.js';
import { repeatedWrites } from './idempotency/repeated-writes.js';
import { suspendedClient } from './idempotency/suspended-client.js';
import { writeAfterSuspend } from './idempotency/write-after-suspend.js';
import { drainAcrossZones } from './membership/drain-across-zones.js';
import { drainOfRequiredNode } from './membership/drain-of-required-node.js';
import { drainToAvoidedNode } from './membership/drain-to-avoided-node.js';
import { lateLearner } from './membership/late-learner.js';
import { leaderRemovalWithMemberDown } from './membership/leader-removal-with-member-down.js';
import { pinnedLeader } from './membership/pinned-leader.js';
import { replicationFactor } from './membership/replication-factor.js';
import { reusedId } from './membership/reused-id.js';
import { slowLearner } from './membership/slow-learner.js';
import { startWithOldMap } from './membership/start-with-old-map.js';
import { stopOfRequiredNode } from './membership/stop-of-required-node.js';
import { cancelledSlowCopy } from './migration/cancelled-slow-copy.js';
import { emptyShardMerge } from './migration/empty-shard-merge.js';
import { lateBalance } from './migration/late-balance.js';
import { lateFork } from './migration/late-fork.js';
import { leaderlessSource } from './migration/leaderless-source.js';
import { outOfOrderBatches } from './migration/out-of-order-batches.js';
import { resumedCopy } from './migration/resumed-copy.js';
import { returningSlot } from './migration/returning-slot.js';
import { shardWithoutSlots } from './migration/shard-without-slots.js';
import { catchUpUnderWrites } from './raft/catch-up-under-writes.js';
import { deposedLeaderHeartbeats } from './raft/deposed-leader-heartbeats.js';
import { lostTimeoutNow } from './raft/lost-timeout-now.js';
import { slowEverywhere, slowLeader } from './raft/slow-members.js';
import { snapshotOverBacklog } from './raft/snapshot-over-backlog.js';
import { pipelinesDuringOutage } from './routing/pipelines-during-outage.js';
import { readsAtDeposedLeader } from './routing/reads-at-deposed-leader.js';
import { readsThroughNonMember } from './routing/reads-through-non-member.js';
import { removedLeaderHint } from './routing/removed-leader-hint.js';
import { staleReadAfterSuspend } from './routing/stale-read-after-suspend.js';
import { staleReadAtLaggingFollower } from './routing/stale-read-at-lagging-follower.js';
import type { Scenario, ScenarioContext } from './scenario.js';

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
