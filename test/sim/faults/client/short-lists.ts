/**
 * In some runs, lowers the byte limits of list pages, or of the reads of backups, verifications and snapshot transfers,
 * which would otherwise take megabytes to reach. A merged list must not skip past a shard's short page.
 */

import { Throttle } from '../../../../src/kv/cluster/throttle/throttle.ts';
import type { WorkKind } from '../../../../src/kv/cluster/throttle/work.ts';
import { KvStateMachine } from '../../../../src/kv/storage/store/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { type Spy, spyOn, withSpies } from '../../common/spy.ts';

const PROBABILITY = 0.3;
/** A few rows per read, but enough to keep snapshot transfers quick. */
const READ_BYTES = 1_000;
const SCANS: readonly WorkKind[] = ['backup', 'verify', 'repair', 'snapshot'];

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
    return this.#reads ? withSpies(run, [shortSteps()]) : run();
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

/** Lowers the limit that a job asks for. The engine must keep to it, because a shorter read means the end of a range. */
const shortSteps = (): Spy =>
  spyOn(
    Throttle.prototype,
    'start',
    (start) =>
      function (this: Throttle, kind, options) {
        const job = start.call(this, kind, options);
        if (!SCANS.includes(kind)) return job;
        return {
          ...job,
          get step() {
            return { ...job.step, bytes: Math.min(job.step.bytes, READ_BYTES) };
          },
        };
      },
  );
