/**
 * A shard's page of a list ends early where its values are large, and other shards' pages do not: whoever puts them together must not go
 * past the first end (F65). Nor does a read that large values have cut short say that nothing comes behind. It takes megabytes to get there,
 * which no seed has. So in some runs there is room for less than was asked for.
 */
import { KvStateMachine } from '../../../../src/kv/store/index.js';
import type { EngineRange } from '../../../../src/raft/index.js';
import type { SimRandom } from '../../../support/random.js';
import { SimEngine } from '../../../support/sim-engine-handle.js';
import { type StandIn, standIn, withStandIns } from '../../common/spy.js';

const LIKELIHOOD = 0.3;
/** Of a read: some rows, and not so few that a state takes long to send. */
const READ_BYTES = 1_000;

export class ShortLists {
  readonly #random: SimRandom;
  readonly #pages: boolean;
  readonly #reads: boolean;

  constructor(random: SimRandom) {
    this.#random = random;
    this.#pages = random.chance(LIKELIHOOD);
    // Not where pages are as short: those end first.
    this.#reads = !this.#pages && random.fork('reads').chance(LIKELIHOOD);
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    if (this.#pages) return withStandIns(run, [shortPages(this.#random)]);
    return this.#reads ? withStandIns(run, [shortReads()]) : run();
  }
}

const shortPages = (random: SimRandom): StandIn =>
  standIn(
    KvStateMachine.prototype,
    'listPage',
    (listPage) =>
      function (this: KvStateMachine, request) {
        return listPage.call(this, { ...request, maxBytes: Math.min(request.maxBytes, random.int(1, 400)) });
      },
  );

const shortReads = (): StandIn =>
  standIn(
    SimEngine.prototype,
    'snapshot',
    (snapshot) =>
      function (this: SimEngine) {
        const { range, close } = snapshot.call(this);
        return { range: (wish) => range(shortened(wish)), close };
      },
  );

const shortened = (wish: EngineRange): EngineRange =>
  wish.maxBytes === undefined ? wish : { ...wish, maxBytes: Math.min(wish.maxBytes, READ_BYTES) };
