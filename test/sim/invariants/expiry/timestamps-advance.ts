/**
 * Checks the proposal timestamps on which TTLs depend. They must advance at half of real time or faster, whatever the
 * wall clocks do. With accurate clocks, a write with a TTL must not get a timestamp in the past. cluster-time-bound.ts
 * checks the upper bound.
 */

import { ProposalClock } from '../../../../src/kv/cluster/map/proposal-clock.js';
import { decodeCommand, hasTtl } from '../../../../src/kv/storage/store/index.js';
import { Replica } from '../../../../src/raft/runtime/replica.js';
import { MAX_CLOCK_DRIFT } from '../../common/constants.js';
import { beforeCall, spyOn, withSpies } from '../../common/spy.js';

const PACE_MIN = 0.5 * (1 - MAX_CLOCK_DRIFT);
/** Timestamps are whole milliseconds. */
const ROUNDING_MS = 2;
/**
 * A suspend of under a second goes undetected and leaves the peers' clock samples behind by that much. The leader's own
 * clock corrects only half a second of it.
 */
const UNNOTICED_SLEEP_MS = 500;

export interface TimestampsAdvanceOptions {
  /** True Unix time. */
  readonly trueMs: () => number;
  /** Total suspended time of all hosts. */
  readonly sleptMs: () => number;
  /** How early a key may expire. */
  readonly earlyMs: () => number;
  readonly failed: (what: string) => void;
}

export class TimestampsAdvance {
  readonly #options: TimestampsAdvanceOptions;
  readonly #last = new WeakMap<object, { readonly timestampMs: number; readonly awakeMs: number }>();

  constructor(options: TimestampsAdvanceOptions) {
    this.#options = options;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withSpies(run, [
      spyOn(
        ProposalClock.prototype,
        'next',
        (next) =>
          function (this: ProposalClock, appliedMs) {
            const timestampMs = next.call(this, appliedMs);
            self.given(this, timestampMs);
            return timestampMs;
          },
      ),
      beforeCall(Replica.prototype, 'propose', function (data) {
        if (this.group !== 0 && this.isLeader) self.proposed(Buffer.from(data.buffer, data.byteOffset, data.length));
      }),
    ]);
  }

  given(clock: object, timestampMs: number): void {
    const { failed, sleptMs, trueMs } = this.#options;
    const awakeMs = trueMs() - sleptMs();
    const last = this.#last.get(clock) ?? { timestampMs, awakeMs };
    this.#last.set(clock, { timestampMs, awakeMs });
    const [grownMs, passedMs] = [timestampMs - last.timestampMs, awakeMs - last.awakeMs];
    if (grownMs < Math.max(0, PACE_MIN * passedMs - ROUNDING_MS))
      failed(`timestamps advanced by only ${grownMs} ms in ${passedMs.toFixed(0)} ms`);
  }

  proposed(command: Buffer): void {
    if (!hasTtl(command)) return;
    const { earlyMs, failed, sleptMs, trueMs } = this.#options;
    const decoded = decodeCommand(command);
    const behindMs = 'timestampMs' in decoded ? trueMs() - decoded.timestampMs : 0;
    if (behindMs > earlyMs() + Math.min(sleptMs(), UNNOTICED_SLEEP_MS))
      failed(`a write with a TTL got a timestamp ${behindMs.toFixed(0)} ms in the past`);
  }
}
