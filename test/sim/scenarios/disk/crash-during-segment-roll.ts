/**
 * Cuts power while the log starts a new segment, then kills the next process during its cleanup. Once a third process
 * has recovered, no power cut may bring the half-finished segment back.
 */

import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { SEGMENT_BYTES } from '../../../support/sim-log.ts';
import type { CrashPoint, SimNode } from '../../cluster/sim-node.ts';
import { leaderOf } from '../../invariants/invariant.ts';
import { put, remove, send, sendAll, shardsWithKeys } from '../helpers/direct-requests.ts';
import { awaitSettled } from '../helpers/membership.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

/** The leader resends the entry, so the follower starts the segment again in each round. */
const ROUNDS = 3;
/** Disk operations from creating a segment until part of it is durable (3), or until it is in use (7). */
const ROLL_CHANGES = [3, 3, 3, 7] as const;
/** Disk operations from its removal. The second one makes the removal durable. */
const CLEANUP_CHANGES = [1, 1, 1, 1, 0, 2] as const;
/** Allows for reconnecting and several 150 ms syncs. */
const CRASH_TIMEOUT_MS = 2_000;
const POWER_CUTS = 3;

export const crashDuringSegmentRoll: Scenario = { randomLabel: 'deaths amid a roll', probability: 0.1, play };

async function play(context: ScenarioContext, random: SeededRandom): Promise<void> {
  const { cluster } = context;
  const shards = shardsWithKeys(context).filter(({ members }) => members.length > 1);
  if (shards.length === 0) return;
  const { id, key, members } = random.pick(shards);
  const leader = cluster.node(leaderOf(cluster.replicas(), id)!.node);
  const node = random.pick(members.filter((member) => member !== leader));
  // Too large for the current segment.
  void send(leader, put(key, SEGMENT_BYTES));
  for (let round = 0; round < ROUNDS; round++) if (!(await crashTwice(context, node, random))) break;
  if (await awaitSettled(context, `${node.id} crashed during a segment roll`))
    await sendAll(context, node, [remove(key)], 'after the crashes');
}

/** Leaves the node running. Returns false if it started no segment. */
async function crashTwice({ until }: ScenarioContext, node: SimNode, random: SeededRandom): Promise<boolean> {
  node.crashAt(crashPoint('power-cut', random.int(1, random.pick(ROLL_CHANGES))));
  const died = await until(() => !node.up, CRASH_TIMEOUT_MS);
  node.crashAt(crashPoint('kill', random.pick(CLEANUP_CHANGES)));
  node.start();
  const diedAgain = !node.up;
  node.crashAt(null);
  if (!diedAgain) return died;
  node.start();
  // Let the log take its first step, before the entry arrives again.
  await until(() => false, 0.01);
  for (let cut = 0; cut < POWER_CUTS; cut++) node.checkPowerCutOnCopy(random);
  return true;
}

function crashPoint(kind: CrashPoint['kind'], after: number): CrashPoint {
  return { unit: 'segments', after, continuations: null, kind, died: () => {} };
}
