/** Checks that a peer's reported downtime, which triggers rebuilds, is no longer than the time since it was last up. */
import { NodeLiveness } from '../../../../src/kv/peers/node-liveness.js';
import { before, withStandIns } from '../../common/spy.js';
import { CLOCK_RATE_OFF } from '../../runner/cluster-shape.js';

type Observer = Pick<NodeLiveness, 'downForMs'>;

/** Downtime is counted in steps of one second. */
const TOLERANCE_MS = 1_000;

export class TrueAbsences {
  readonly #nowMs: () => number;
  readonly #failed: (what: string) => void;
  readonly #thereMs = new WeakMap<Observer, Map<string, number>>();

  constructor(nowMs: () => number, failed: (what: string) => void) {
    this.#nowMs = nowMs;
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withStandIns(run, [
      before(NodeLiveness.prototype, 'sendHeartbeat', function (peer) {
        self.greets(this, peer);
      }),
    ]);
  }

  /** Called for each node heartbeat, once a second per peer. */
  greets(observer: Observer, peer: string): void {
    const thereMs = this.#thereMs.get(observer) ?? new Map<string, number>();
    this.#thereMs.set(observer, thereMs);
    const downMs = observer.downForMs(peer);
    if (downMs === null) thereMs.set(peer, this.#nowMs());
    const awayMs = this.#nowMs() - (thereMs.get(peer) ?? 0);
    if (downMs !== null && downMs > awayMs * (1 + CLOCK_RATE_OFF) + TOLERANCE_MS)
      this.#failed(
        `downtime bound: ${peer} is reported down for ${downMs.toFixed(0)} ms, but was up ${awayMs.toFixed(0)} ms ago`,
      );
  }
}
