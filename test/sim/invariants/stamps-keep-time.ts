/**
 * Keys live for as long as they were asked to (F64). So a leader's stamps go on at half the pace of time at least, whatever is done to wall
 * clocks; and where these are true, a write with a time to live is not stamped with a time that is past. `agreed-time.ts` has the other bound.
 */
import { StampClock } from '../../../src/kv/server/stamp-clock.js';
import { decodeCommand, needsTime } from '../../../src/kv/store/index.js';
import { Replica } from '../../../src/raft/runtime/replica.js';
import { CLOCK_RATE_OFF } from '../cluster-shape.js';
import { before, standIn, withStandIns } from '../stand-in.js';

const PACE_MIN = 0.5 * (1 - CLOCK_RATE_OFF);
/** Stamps are whole milliseconds. */
const ROUNDING_MS = 2;
/**
 * A sleep of up to a second is not noticed (clock-parting.ts). What the others have said of the time is behind by as much then, and a leader's own
 * clock may be half a second from that (architecture decision 8).
 */
const UNNOTICED_SLEEP_MS = 500;

export interface StampsKeepTimeOptions {
  /** Since 1970. */
  readonly true_ms: () => number;
  /** For how long machines have slept until now, all together. */
  readonly slept_ms: () => number;
  /** How much too early a key may expire. */
  readonly early_ms: () => number;
  readonly failed: (what: string) => void;
}

export class StampsKeepTime {
  readonly #options: StampsKeepTimeOptions;
  readonly #last = new WeakMap<object, { readonly stamp_ms: number; readonly awake_ms: number }>();

  constructor(options: StampsKeepTimeOptions) {
    this.#options = options;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withStandIns(run, [
      standIn(
        StampClock.prototype,
        'next',
        (next) =>
          function (this: StampClock, applied_ms) {
            const stamp_ms = next.call(this, applied_ms);
            self.given(this, stamp_ms);
            return stamp_ms;
          },
      ),
      before(Replica.prototype, 'propose', function (data) {
        if (this.group !== 0 && this.isLeader) self.proposed(Buffer.from(data.buffer, data.byteOffset, data.length));
      }),
    ]);
  }

  given(clock: object, stamp_ms: number): void {
    const { failed, slept_ms, true_ms } = this.#options;
    const awake_ms = true_ms() - slept_ms();
    const last = this.#last.get(clock) ?? { stamp_ms, awake_ms };
    this.#last.set(clock, { stamp_ms, awake_ms });
    const [grown_ms, passed_ms] = [stamp_ms - last.stamp_ms, awake_ms - last.awake_ms];
    if (grown_ms < Math.max(0, PACE_MIN * passed_ms - ROUNDING_MS))
      failed(`stamps keep time: they have gone on by ${grown_ms} ms in ${passed_ms.toFixed(0)} ms`);
  }

  proposed(command: Buffer): void {
    if (!needsTime(command)) return;
    const { early_ms, failed, slept_ms, true_ms } = this.#options;
    const decoded = decodeCommand(command);
    const behind_ms = 'stamp_ms' in decoded ? true_ms() - decoded.stamp_ms : 0;
    if (behind_ms > early_ms() + Math.min(slept_ms(), UNNOTICED_SLEEP_MS))
      failed(`stamps keep time: a time to live is counted from ${behind_ms.toFixed(0)} ms ago`);
  }
}
