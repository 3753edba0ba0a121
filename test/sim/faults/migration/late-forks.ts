/** Makes replicas miss chances to fork, so that the checkpoints of one split are taken at different indexes. */
import { Forker } from '../../../../src/raft/runtime/forker.js';
import type { SimRandom } from '../../../support/random.js';
import { type Spy, spyOn } from '../../common/spy.js';

const MISS_PROBABILITY = 0.5;

export const lateForks = (random: SimRandom): Spy =>
  spyOn(
    Forker.prototype,
    'offer',
    (offer) =>
      function (this: Forker, ...args) {
        if (!random.chance(MISS_PROBABILITY)) offer.apply(this, args);
      },
  );
