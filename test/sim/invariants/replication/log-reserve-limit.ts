/**
 * What a node's leaders keep of their logs for followers on their way back is bounded, all together (F42); and none is refused its part, which
 * costs a follower another snapshot, while there is room for it. By what each has last said that it needs, not by the reserve's own sum.
 */
import { LogReserve } from '../../../../src/raft/runtime/snapshot/log-reserve.js';
import { before, standIn, withStandIns } from '../../common/spy.js';

export class ReserveIsUsed {
  readonly #limitBytes: number;
  readonly #failed: (what: string) => void;
  /** Of each process, by who keeps them. */
  readonly #keptBytes = new WeakMap<object, Map<object, number>>();

  constructor(limitBytes: number, failed: (what: string) => void) {
    this.#limitBytes = limitBytes;
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withStandIns(run, [
      standIn(
        LogReserve.prototype,
        'take',
        (take) =>
          function (this: LogReserve, holder, bytes) {
            const granted = take.call(this, holder, bytes);
            self.#answered(this, holder, bytes, granted);
            return granted;
          },
      ),
      before(LogReserve.prototype, 'release', function (holder) {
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
      `the reserve of logs: a leader is ${granted ? 'granted' : 'refused'} ${bytes} bytes, and others keep ${others} of ${this.#limitBytes}`,
    );
  }
}
