/** Nobody is called down for longer than it is since he was last taken to be there: by that time replicas are rebuilt elsewhere. */
import { NodeLiveness } from '../../../../src/kv/peers/node-liveness.js';
import { before, withStandIns } from '../../common/spy.js';
import { CLOCK_RATE_OFF } from '../../runner/cluster-shape.js';

type Observer = Pick<NodeLiveness, 'downForMs'>;

/** Absences grow by a second at a time. */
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

  /** Each node greets each other one every second. */
  greets(observer: Observer, peer: string): void {
    const thereMs = this.#thereMs.get(observer) ?? new Map<string, number>();
    this.#thereMs.set(observer, thereMs);
    const downMs = observer.downForMs(peer);
    if (downMs === null) thereMs.set(peer, this.#nowMs());
    const awayMs = this.#nowMs() - (thereMs.get(peer) ?? 0);
    if (downMs !== null && downMs > awayMs * (1 + CLOCK_RATE_OFF) + TOLERANCE_MS)
      this.#failed(
        `true absences: ${peer} is called down for ${downMs.toFixed(0)} ms, and was there ${awayMs.toFixed(0)} ms ago`,
      );
  }
}
