/**
 * What a node's leaders keep of their logs for followers on their way back is bounded, all together (F42); and none is refused its part, which
 * costs a follower another snapshot, while there is room for it. By what each has last said that it needs, not by the reserve's own sum.
 */
import { LogReserve } from '../../../src/raft/runtime/log-reserve.js';
import { before, standIn, withStandIns } from '../stand-in.js';

export class ReserveIsUsed {
  readonly #limit_bytes: number;
  readonly #failed: (what: string) => void;
  /** Of each process, by who keeps them. */
  readonly #kept_bytes = new WeakMap<object, Map<object, number>>();

  constructor(limit_bytes: number, failed: (what: string) => void) {
    this.#limit_bytes = limit_bytes;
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
        self.#kept_bytes.get(this)?.delete(holder);
      }),
    ]);
  }

  #answered(reserve: object, holder: object, bytes: number, granted: boolean): void {
    const kept = this.#kept_bytes.get(reserve) ?? new Map<object, number>();
    this.#kept_bytes.set(reserve, kept);
    const others = [...kept].reduce((sum, [other, its]) => (other === holder ? sum : sum + its), 0);
    if (granted) kept.set(holder, bytes);
    if (granted === others + bytes <= this.#limit_bytes) return;
    this.#failed(
      `the reserve of logs: a leader is ${granted ? 'granted' : 'refused'} ${bytes} bytes, and others keep ${others} of ${this.#limit_bytes}`,
    );
  }
}
