/** Every epilogue there is. Each is drawn by itself: a new one changes nothing for the seeds that do not draw it. */

import { CALM_LIMIT_MS } from '../run.js';
import { absentHeir } from './absent-heir.js';
import { busyAndIdle } from './busy-and-idle.js';
import { cancelledSlowCopy } from './cancelled-slow-copy.js';
import { deathsAmidARoll } from './deaths-amid-a-roll.js';
import { deposedLeaderIsAsked } from './deposed-leader-is-asked.js';
import { dismissedLeader } from './dismissed-leader.js';
import { drainAmongNeighbours } from './drain-among-neighbours.js';
import { drainToAvoided } from './drain-to-avoided.js';
import type { Epilogue, Stage } from './epilogue.js';
import { halfABatch } from './half-a-batch.js';
import { hollowShard } from './hollow-shard.js';
import { lateBalance } from './late-balance.js';
import { lateLearner } from './late-learner.js';
import { latePurges } from './late-purges.js';
import { lateRows } from './late-rows.js';
import { lostOrders } from './lost-orders.js';
import { namedLeader } from './named-leader.js';
import { nearlyFull } from './nearly-full.js';
import { neededNode } from './needed-node.js';
import { overdueOnFullDisks } from './overdue-on-full-disks.js';
import { overtakenBatch } from './overtaken-batch.js';
import { overtakenLeader } from './overtaken-leader.js';
import { reElectedLeader } from './re-elected-leader.js';
import { readPassedToALaggard } from './read-passed-to-a-laggard.js';
import { readUponWaking } from './read-upon-waking.js';
import { readsFromOutside } from './reads-from-outside.js';
import { repeatedWrites } from './repeated-writes.js';
import { shardWithoutSlots } from './shard-without-slots.js';
import { sleepingClient } from './sleeping-client.js';
import { slowNewcomer } from './slow-newcomer.js';
import { snapshotOverBacklog } from './snapshot-over-backlog.js';
import { startWithOldMap } from './start-with-old-map.js';
import { vacantSource } from './vacant-source.js';
import { verifiedWhileStalled } from './verified-while-stalled.js';
import { writeUponWaking } from './write-upon-waking.js';

const EPILOGUES: readonly Epilogue[] = [
  // The log.
  busyAndIdle,
  deathsAmidARoll,
  nearlyFull,
  overdueOnFullDisks,

  // Consensus and the runtime.
  overtakenLeader,
  verifiedWhileStalled,
  snapshotOverBacklog,
  cancelledSlowCopy,
  latePurges,
  lostOrders,
  startWithOldMap,

  // The controller.
  lateBalance,
  namedLeader,
  slowNewcomer,
  lateLearner,
  absentHeir,
  drainAmongNeighbours,
  drainToAvoided,

  // The store, the server and the client.
  lateRows,
  vacantSource,
  hollowShard,
  overtakenBatch,
  readsFromOutside,
  dismissedLeader,
  deposedLeaderIsAsked,

  // The log once more: among the first it would shift the seeds that find those above.
  halfABatch,

  // The store, the controller and the runtime once more, likewise.
  repeatedWrites,
  neededNode,
  readUponWaking,

  // No node is to start after these: they leave wall clocks far ahead of that of a node that does.
  writeUponWaking,
  sleepingClient,

  // The server and the controller once more: here they shift no other.
  reElectedLeader,
  shardWithoutSlots,
  readPassedToALaggard,
];

/** `isQuiet`: nothing has been violated so far. */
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
    fail(`no order before the epilogue "${next}": ${cluster.describe()}`);
}
