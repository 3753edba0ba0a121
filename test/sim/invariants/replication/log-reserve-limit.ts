/**
 * Checks the node-wide budget for log entries retained for catching-up followers. A request must be granted exactly if
 * it fits, since a denial costs the follower another snapshot. Usage is summed independently.
 */
import { LogReserve } from '../../../../src/raft/runtime/snapshot/log-reserve.js';
import { beforeCall, spyOn, withSpies } from '../../common/spy.js';

export class LogReserveLimit {
  readonly #limitBytes: number;
  readonly #failed: (what: string) => void;
  /** Granted bytes by reserve and holder. */
  readonly #keptBytes = new WeakMap<object, Map<object, number>>();

  constructor(limitBytes: number, failed: (what: string) => void) {
    this.#limitBytes = limitBytes;
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withSpies(run, [
      spyOn(
        LogReserve.prototype,
        'take',
        (take) =>
          function (this: LogReserve, holder, bytes) {
            const granted = take.call(this, holder, bytes);
            self.#answered(this, holder, bytes, granted);
            return granted;
          },
      ),
      beforeCall(LogReserve.prototype, 'release', function (holder) {
        self.#keptBytes.get(this)?.delete(holder);
      }),
    ]);
  }

  #answered(reserve: object, holder: object, bytes: number, granted: boolean): void {
    const kept = this.#keptBytes.get(reserve) ?? new Map<object, number>();
    this.#keptBytes.set(reserve, kept);
    const others = [...kept].reduce((sum, [other, its]) => (other === holder ? sum : sum + its), 0);
    if (granted) kept.set(holder, bytes);
    if (granted === others + bytes <= this.#limitBytes) return;
    this.#failed(
      `log reserve: ${granted ? 'granted' : 'denied'} ${bytes} bytes, and others keep ${others} of ${this.#limitBytes}`,
    );
  }
}
