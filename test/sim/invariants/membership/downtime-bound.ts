/** Checks that a peer's reported downtime, which triggers rebuilds, is no longer than the time since it was last up. */

import { NodeLiveness } from '../../../../src/kv/cluster/peers/node-liveness.ts';
import { MAX_CLOCK_DRIFT } from '../../common/constants.ts';
import { beforeCall, withSpies } from '../../common/spy.ts';

type Observer = Pick<NodeLiveness, 'downForMs'>;

/** Downtime is counted in steps of one second. */
const TOLERANCE_MS = 1_000;

export class DowntimeBound {
  readonly #nowMs: () => number;
  readonly #failed: (what: string) => void;
  readonly #lastUpMs = new WeakMap<Observer, Map<string, number>>();

  constructor(nowMs: () => number, failed: (what: string) => void) {
    this.#nowMs = nowMs;
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withSpies(run, [
      beforeCall(NodeLiveness.prototype, 'sendHeartbeat', function (peer) {
        self.onHeartbeat(this, peer);
      }),
    ]);
  }

  /** Called for each node heartbeat, once a second per peer. */
  onHeartbeat(observer: Observer, peer: string): void {
    const lastUpMs = this.#lastUpMs.get(observer) ?? new Map<string, number>();
    this.#lastUpMs.set(observer, lastUpMs);
    const downMs = observer.downForMs(peer);
    if (downMs === null) lastUpMs.set(peer, this.#nowMs());
    const sinceUpMs = this.#nowMs() - (lastUpMs.get(peer) ?? 0);
    if (downMs !== null && downMs > sinceUpMs * (1 + MAX_CLOCK_DRIFT) + TOLERANCE_MS)
      this.#failed(
        `downtime bound: ${peer} is reported down for ${downMs.toFixed(0)} ms, ` +
          `but was up ${sinceUpMs.toFixed(0)} ms ago`,
      );
  }
}
