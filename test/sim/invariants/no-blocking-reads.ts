/** Checks that shards apply entries and serve reads without a synchronous read from the engine. */
import { isReserved } from '../../../src/kv/api/data/reserved-keys.ts';
import { LocalExecutor } from '../../../src/kv/cluster/executor/local-executor.ts';
import { KeyHandle } from '../../../src/kv/storage/store/commands/key-handle.ts';
import { recordKey } from '../../../src/kv/storage/store/format/key-layout.ts';
import { KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import { SimEngine } from '../../support/engine/sim-engine-handle.ts';
import { beforeCall, type Spy, spyOn, withSpies } from '../common/spy.ts';

/** An append looks up its entry, whose key is not known before. See src/kv/storage/store/commands/append.ts. */
const isLogEntry = (row: Uint8Array): boolean => /\}.*\/\d{20}$/s.test(Buffer.from(row).toString('latin1'));

export class NoBlockingReads {
  readonly #failed: (what: string) => void;
  #running: string | null = null;
  /** A write to the key of an entry looks up the log's counter. See src/kv/storage/store/commands/log-protection.ts. */
  #counterRow: Buffer | null = null;

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  /** Must wrap the methods before other spies do, whose own reads would otherwise count. */
  during<T>(run: () => Promise<T>): Promise<T> {
    return withSpies(run, [
      this.#watch(KvStateMachine.prototype, 'prepare'),
      this.#watch(KvStateMachine.prototype, 'apply'),
      this.#watch(LocalExecutor.prototype, 'lookup'),
      // Apart from logs, only locks open a second key, which is reserved.
      beforeCall(KeyHandle.prototype, 'open', (key) => {
        this.#counterRow = isReserved(key) ? null : recordKey(key);
      }),
      beforeCall(SimEngine.prototype, 'get', (key) => {
        if (this.#running !== null && !isLogEntry(key) && !this.#counterRow?.equals(key))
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
          self.#counterRow = null;
        }
      } as T[K];
    return spyOn(prototype, name, wrap);
  }
}
