/** Checks that shards apply entries and serve reads without a synchronous read from the engine. */
import { LocalExecutor } from '../../../src/kv/cluster/executor/local-executor.ts';
import { KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import { SimEngine } from '../../support/engine/sim-engine-handle.ts';
import { beforeCall, type Spy, spyOn, withSpies } from '../common/spy.ts';

/** An append looks up its entry, whose key is not known before. See src/kv/storage/store/commands/append.ts. */
const isLogEntry = (row: Uint8Array): boolean => /\}.*\/\d{20}$/s.test(Buffer.from(row).toString('latin1'));

export class NoBlockingReads {
  readonly #failed: (what: string) => void;
  #running: string | null = null;

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  /** Must wrap the methods before other spies do, whose own reads would otherwise count. */
  during<T>(run: () => Promise<T>): Promise<T> {
    return withSpies(run, [
      this.#watch(KvStateMachine.prototype, 'prepare'),
      this.#watch(KvStateMachine.prototype, 'apply'),
      this.#watch(LocalExecutor.prototype, 'lookup'),
      beforeCall(SimEngine.prototype, 'get', (key) => {
        if (this.#running !== null && !isLogEntry(key))
          this.#failed(`blocking read: ${this.#running} read a row of table ${key[0]}`);
      }),
    ]);
  }

  #watch<K extends string, T extends Record<K, (...args: never[]) => unknown>>(prototype: T, name: K): Spy {
    const self = this;
    const wrap = (original: T[K]) =>
      function (this: T, ...args: never[]) {
        self.#running = name;
        try {
          return original.apply(this, args);
        } finally {
          self.#running = null;
        }
      } as T[K];
    return spyOn(prototype, name, wrap);
  }
}
