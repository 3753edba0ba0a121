/**
 * In some runs, lowers the byte limits of list pages, or of the reads of backups and snapshot transfers, which would
 * otherwise take megabytes to reach. A merged list must not skip past a shard's short page.
 */

import { Table } from '../../../../src/kv/storage/store/format/key-layout.js';
import { KvStateMachine } from '../../../../src/kv/storage/store/index.js';
import type { EngineRange } from '../../../../src/raft/index.js';
import { AppliedState } from '../../../../src/raft/runtime/apply/applied-state.js';
import type { SeededRandom } from '../../../../src/seeded-random.js';
import { SimEngine } from '../../../support/engine/sim-engine-handle.js';
import { type Spy, spyOn, withSpies } from '../../common/spy.js';

const PROBABILITY = 0.3;
/** A few rows per read, but enough to keep snapshot transfers quick. */
const READ_BYTES = 1_000;

export class ShortLists {
  readonly #random: SeededRandom;
  readonly #pages: boolean;
  readonly #reads: boolean;

  constructor(random: SeededRandom) {
    this.#random = random;
    this.#pages = random.chance(PROBABILITY);
    // Short pages would end first and mask short reads.
    this.#reads = !this.#pages && random.fork('reads').chance(PROBABILITY);
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    if (this.#pages) return withSpies(run, [shortPages(this.#random)]);
    return this.#reads ? withSpies(run, [shortReads(), shortBufferedReads()]) : run();
  }
}

const shortPages = (random: SeededRandom): Spy =>
  spyOn(
    KvStateMachine.prototype,
    'listPage',
    (listPage) =>
      function (this: KvStateMachine, request) {
        return listPage.call(this, { ...request, maxBytes: Math.min(request.maxBytes, random.int(1, 400)) });
      },
  );

const shortReads = (): Spy =>
  spyOn(
    SimEngine.prototype,
    'snapshot',
    (snapshot) =>
      function (this: SimEngine, reversible) {
        const { range, close } = snapshot.call(this, reversible);
        return { range: (request) => range(shortened(request)), close };
      },
  );

/** Merging buffered rows takes a read below its limits for the end of the range, so the merge must see the lower limit. */
const shortBufferedReads = (): Spy =>
  spyOn(
    AppliedState.prototype,
    'snapshotRange',
    (snapshotRange) =>
      function (this: AppliedState, ...args) {
        const snapshot = snapshotRange.apply(this, args);
        return { range: (request) => snapshot.range(shortened(request)), close: () => snapshot.close() };
      },
  );

/** Lists, which always set `reverse`, and the filter rebuild rely on a read being as long as its limits allow. */
const mayShorten = ({ reverse, gte }: EngineRange): boolean => reverse === undefined && gte[0] !== Table.Idempotency;

const shortened = (request: EngineRange): EngineRange =>
  request.maxBytes !== undefined && mayShorten(request)
    ? { ...request, maxBytes: Math.min(request.maxBytes, READ_BYTES) }
    : request;
