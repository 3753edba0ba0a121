/** Makes replicas miss their fork, as after a failed checkpoint. They then need a snapshot, or the split a new attempt. */

import { Forker } from '../../../../src/raft/runtime/forker.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { type Spy, spyOn } from '../../common/spy.ts';

/** One is drawn for each attempt at a split. */
const MISS_PROBABILITIES = [0, 0, 0, 0.3, 0.3, 0.6, 1] as const;

export function missedForks(random: SeededRandom): Spy {
  const probabilities = new Map<number, number>();
  return spyOn(
    Forker.prototype,
    'offer',
    (offer) =>
      function (this: Forker, from, fork) {
        if (!probabilities.has(fork.group)) probabilities.set(fork.group, random.pick(MISS_PROBABILITIES));
        if (!random.chance(probabilities.get(fork.group)!)) offer.call(this, from, fork);
      },
  );
}
