/**
 * Lists and runs the scenarios. Each is drawn independently. Append new ones, so that they cannot affect earlier ones.
 */

import { CALM_LIMIT_MS } from '../cluster/run-context.js';
import { deathsAmidARoll } from './disk/crash-during-segment-roll.js';
import { busyAndIdle } from './disk/log-space-reclaimed.js';
import { nearlyFull } from './disk/nearly-full-disks.js';
import { halfABatch } from './disk/truncated-batch.js';
import { verifiedWhileStalled } from './disk/verified-while-stalled.js';
import { overdueOnFullDisks } from './expiry/expiry-on-full-disks.js';
import { lateRows } from './expiry/expiry-with-stalled-engine.js';
import { reElectedLeader } from './idempotency/re-elected-leader.js';
import { repeatedWrites } from './idempotency/repeated-writes.js';
import { sleepingClient } from './idempotency/suspended-client.js';
import { writeUponWaking } from './idempotency/write-after-suspend.js';
import { drainAmongNeighbours } from './membership/drain-across-zones.js';
import { neededNode } from './membership/drain-of-required-node.js';
import { drainToAvoided } from './membership/drain-to-avoided-node.js';
import { lateLearner } from './membership/late-learner.js';
import { absentHeir } from './membership/leader-removal-with-member-down.js';
import { namedLeader } from './membership/pinned-leader.js';
import { slowNewcomer } from './membership/slow-learner.js';
import { startWithOldMap } from './membership/start-with-old-map.js';
import { cancelledSlowCopy } from './migration/cancelled-slow-copy.js';
import { hollowShard } from './migration/empty-shard-merge.js';
import { lateBalance } from './migration/late-balance.js';
import { vacantSource } from './migration/leaderless-source.js';
import { overtakenBatch } from './migration/out-of-order-batches.js';
import { latePurges } from './migration/replayed-purges.js';
import { shardWithoutSlots } from './migration/shard-without-slots.js';
import { overtakenLeader } from './raft/deposed-leader-heartbeats.js';
import { lostOrders } from './raft/lost-timeout-now.js';
import { snapshotOverBacklog } from './raft/snapshot-over-backlog.js';
import { deposedLeaderIsAsked } from './routing/reads-at-deposed-leader.js';
import { readsFromOutside } from './routing/reads-through-non-member.js';
import { dismissedLeader } from './routing/removed-leader-hint.js';
import { readUponWaking } from './routing/stale-read-after-suspend.js';
import { readPassedToALaggard } from './routing/stale-read-at-lagging-follower.js';
import type { Epilogue, Stage } from './scenario.js';

const EPILOGUES: readonly Epilogue[] = [
  busyAndIdle,
  deathsAmidARoll,
  nearlyFull,
  overdueOnFullDisks,

  overtakenLeader,
  verifiedWhileStalled,
  snapshotOverBacklog,
  cancelledSlowCopy,
  latePurges,
  lostOrders,
  startWithOldMap,

  lateBalance,
  namedLeader,
  slowNewcomer,
  lateLearner,
  absentHeir,
  drainAmongNeighbours,
  drainToAvoided,

  lateRows,
  vacantSource,
  hollowShard,
  overtakenBatch,
  readsFromOutside,
  dismissedLeader,
  deposedLeaderIsAsked,

  halfABatch,

  repeatedWrites,
  neededNode,
  readUponWaking,

  // These two leave the wall clocks far ahead, so no later scenario may restart a node.
  writeUponWaking,
  sleepingClient,

  reElectedLeader,
  shardWithoutSlots,
  readPassedToALaggard,
];

/** Runs the scenarios that the seed draws, for as long as `isPassing` holds. */
export async function playEpilogues(stage: Stage, isQuiet: () => boolean): Promise<void> {
  for (const { name, likelihood, play } of EPILOGUES) {
    const random = stage.random.fork(`epilogue ${name}`);
    if (!random.chance(likelihood)) continue;
    if (isQuiet()) await restoreOrder(stage, name);
    if (isQuiet()) await play(stage, random);
  }
}

async function restoreOrder({ cluster, until, fail }: Stage, next: string): Promise<void> {
  for (const node of cluster.nodes) if (!node.up && cluster.isSound(node)) node.start();
  if (!(await until(() => cluster.inOrder(), CALM_LIMIT_MS)))
    fail(`cluster did not settle before scenario ${next}: ${cluster.describe()}`);
}
