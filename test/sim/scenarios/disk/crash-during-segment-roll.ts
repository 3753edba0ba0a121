/**
 * The power fails while a log begins a new segment, and the next process dies while it clears up after that. The third builds on what it finds: no
 * power cut may bring back what the two have left half done (F32). Chance hardly ever strikes twice within so few changes of a disk.
 */

import type { SimRandom } from '../../../support/random.js';
import { SEGMENT_BYTES } from '../../../support/sim-log.js';
import type { Death, SimNode } from '../../cluster/sim-node.js';
import { leaderOf } from '../../invariants/invariant.js';
import { carryOut, put, remove, send, shardsAtHand } from '../helpers/direct-requests.js';
import { awaitOrder } from '../helpers/membership.js';
import type { Epilogue, Stage } from '../scenario.js';

/** A follower is sent what it lacks again, and so begins the segment again. */
const ROUNDS = 3;
/** Changes of the disk, from the making of a segment on, until something of it is durable; and until it is in use. */
const ROLL_CHANGES = [3, 3, 3, 7] as const;
/** From its removal on: it takes a second one to make that durable. */
const CLEARING_CHANGES = [1, 1, 1, 1, 0, 2] as const;
/** Connections are made anew, and its disk may need 150 ms for each of several syncs. */
const DEATH_MS = 2_000;
const POWER_CUTS = 3;

export const deathsAmidARoll: Epilogue = { name: 'deaths amid a roll', likelihood: 0.1, play };

async function play(stage: Stage, random: SimRandom): Promise<void> {
  const { cluster } = stage;
  const shards = shardsAtHand(stage).filter(({ members }) => members.length > 1);
  if (shards.length === 0) return;
  const { id, key, members } = random.pick(shards);
  const leader = cluster.node(leaderOf(cluster.replicas(), id)!.node);
  const node = random.pick(members.filter((member) => member !== leader));
  // No segment has room for it.
  void send(leader, put(key, SEGMENT_BYTES));
  for (let round = 0; round < ROUNDS; round++) if (!(await dieTwice(stage, node, random))) break;
  if (await awaitOrder(stage, `${node.id} has died amid a new segment`))
    await carryOut(stage, node, [remove(key)], 'after its deaths');
}

/** It runs again afterwards. False: it has begun no segment. */
async function dieTwice({ until }: Stage, node: SimNode, random: SimRandom): Promise<boolean> {
  node.dieAmid(death('power-cut', random.int(1, random.pick(ROLL_CHANGES))));
  const died = await until(() => !node.up, DEATH_MS);
  node.dieAmid(death('kill', random.pick(CLEARING_CHANGES)));
  node.start();
  const diedAgain = !node.up;
  node.dieAmid(null);
  if (!diedAgain) return died;
  node.start();
  // Its log has taken its first step, and nothing has come yet for which it would begin the segment again.
  await until(() => false, 0.01);
  for (let cut = 0; cut < POWER_CUTS; cut++) node.imaginePowerCut(random);
  return true;
}

function death(kind: Death['kind'], after: number): Death {
  return { amid: 'segments', after, continuations: null, kind, died: () => {} };
}
