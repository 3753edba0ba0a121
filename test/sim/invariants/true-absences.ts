/** Nobody is called down for longer than it is since he was last taken to be there: by that time replicas are rebuilt elsewhere. */
import { HelloService } from '../../../src/kv/server/hello.js';
import { CLOCK_RATE_OFF } from '../cluster-shape.js';
import { before, withStandIns } from '../stand-in.js';

type Observer = Pick<HelloService, 'downFor_ms'>;

/** Absences grow by a second at a time. */
const TOLERANCE_MS = 1_000;

export class TrueAbsences {
  readonly #now_ms: () => number;
  readonly #failed: (what: string) => void;
  readonly #there_ms = new WeakMap<Observer, Map<string, number>>();

  constructor(now_ms: () => number, failed: (what: string) => void) {
    this.#now_ms = now_ms;
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withStandIns(run, [
      before(HelloService.prototype, 'sayTo', function (peer) {
        self.greets(this, peer);
      }),
    ]);
  }

  /** Each node greets each other one every second. */
  greets(observer: Observer, peer: string): void {
    const there_ms = this.#there_ms.get(observer) ?? new Map<string, number>();
    this.#there_ms.set(observer, there_ms);
    const down_ms = observer.downFor_ms(peer);
    if (down_ms === null) there_ms.set(peer, this.#now_ms());
    const away_ms = this.#now_ms() - (there_ms.get(peer) ?? 0);
    if (down_ms !== null && down_ms > away_ms * (1 + CLOCK_RATE_OFF) + TOLERANCE_MS)
      this.#failed(
        `true absences: ${peer} is called down for ${down_ms.toFixed(0)} ms, and was there ${away_ms.toFixed(0)} ms ago`,
      );
  }
}
