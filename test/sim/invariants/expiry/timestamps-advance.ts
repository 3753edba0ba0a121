/**
 * Keys live for as long as they were asked to (F64). So a leader's stamps go on at half the pace of time at least, whatever is done to wall
 * clocks; and where these are true, a write with a time to live is not stamped with a time that is past. `agreed-time.ts` has the other bound.
 */
import { ProposalClock } from '../../../../src/kv/cluster/proposal-clock.js';
import { decodeCommand, hasTtl } from '../../../../src/kv/store/index.js';
import { Replica } from '../../../../src/raft/runtime/replica.js';
import { before, standIn, withStandIns } from '../../common/spy.js';
import { CLOCK_RATE_OFF } from '../../runner/cluster-shape.js';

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
  readonly trueMs: () => number;
  /** For how long machines have slept until now, all together. */
  readonly sleptMs: () => number;
  /** How much too early a key may expire. */
  readonly earlyMs: () => number;
  readonly failed: (what: string) => void;
}

export class StampsKeepTime {
  readonly #options: StampsKeepTimeOptions;
  readonly #last = new WeakMap<object, { readonly stampMs: number; readonly awakeMs: number }>();

  constructor(options: StampsKeepTimeOptions) {
    this.#options = options;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withStandIns(run, [
      standIn(
        ProposalClock.prototype,
        'next',
        (next) =>
          function (this: ProposalClock, appliedMs) {
            const stampMs = next.call(this, appliedMs);
            self.given(this, stampMs);
            return stampMs;
          },
      ),
      before(Replica.prototype, 'propose', function (data) {
        if (this.group !== 0 && this.isLeader) self.proposed(Buffer.from(data.buffer, data.byteOffset, data.length));
      }),
    ]);
  }

  given(clock: object, stampMs: number): void {
    const { failed, sleptMs, trueMs } = this.#options;
    const awakeMs = trueMs() - sleptMs();
    const last = this.#last.get(clock) ?? { stampMs: stampMs, awakeMs };
    this.#last.set(clock, { stampMs: stampMs, awakeMs });
    const [grownMs, passedMs] = [stampMs - last.stampMs, awakeMs - last.awakeMs];
    if (grownMs < Math.max(0, PACE_MIN * passedMs - ROUNDING_MS))
      failed(`stamps keep time: they have gone on by ${grownMs} ms in ${passedMs.toFixed(0)} ms`);
  }

  proposed(command: Buffer): void {
    if (!hasTtl(command)) return;
    const { earlyMs, failed, sleptMs, trueMs } = this.#options;
    const decoded = decodeCommand(command);
    const behindMs = 'stampMs' in decoded ? trueMs() - decoded.stampMs : 0;
    if (behindMs > earlyMs() + Math.min(sleptMs(), UNNOTICED_SLEEP_MS))
      failed(`stamps keep time: a time to live is counted from ${behindMs.toFixed(0)} ms ago`);
  }
}
