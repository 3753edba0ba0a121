/** Opens the state of a test shard with none of its rows in memory, and records how each row is then read. */
import {
  encodeCommand,
  type KvCommand,
  type KvResult,
  KvStateMachine,
} from '../../../../../src/kv/storage/store/index.ts';
import { type EngineOp, type Entry, EntryKind, index, term } from '../../../../../src/raft/index.ts';
import { RowCache } from '../../../../../src/raft/runtime/apply/row-cache.ts';
import { RowReader } from '../../../../../src/raft/runtime/apply/row-reader.ts';
import { nameOf } from '../../../../../src/raft/sorted-rows.ts';
import type { Machine } from './machine.ts';

/** An endless series of loads would never yield to the timer that ends a hanging test. */
const MAX_LOAD_STEPS = 100;

interface Options {
  /** The size of the row cache. Default: no cache, so that a row is in memory only while it is pinned. */
  readonly cacheBytes?: number;
  /** Further rows, by `nameOf` their key. They are not copied, which makes large ones cheap, and must not be written. */
  readonly extraRows?: ReadonlyMap<string, Buffer>;
}

export class ColdShard {
  readonly machine = new KvStateMachine();
  /** The keys of the rows that were loaded in the background. */
  readonly loads: Buffer[] = [];
  /** The keys of the rows that were read with a call that blocks the event loop. */
  readonly blockingReads: Buffer[] = [];
  #index: number;
  readonly #nowMs: number;

  private constructor(source: Machine) {
    this.#index = source.index;
    this.#nowMs = source.nowMs;
  }

  /** Later changes stay in memory, and do not reach `source`. */
  static async open(source: Machine, { cacheBytes = 0, extraRows }: Options = {}): Promise<ColdShard> {
    const shard = new ColdShard(source);
    const read = (key: Uint8Array, log: Buffer[]): Buffer | undefined => {
      log.push(Buffer.from(key));
      return extraRows?.get(nameOf(key)) ?? source.engine.get(key);
    };
    const written = new Map<string, EngineOp>();
    const loader = new RowReader(
      {
        get: (key) => read(key, shard.blockingReads),
        getMany: async (keys) => keys.map((key) => read(key, shard.loads)),
      },
      new RowCache(cacheBytes),
      (key) => written.get(nameOf(key)),
    );
    const write = (key: Uint8Array, value: Uint8Array | null): void => {
      written.set(nameOf(key), { key, value });
      loader.written(key, loader.hashOf(key), value);
    };
    await shard.machine.open(source.engine, {
      loader,
      get: (key) => loader.get(key),
      peek: (key) => loader.peek(key),
      put: write,
      delete: (key) => write(key, null),
      view: (taken) => taken(null),
      snapshotRange: () => source.engine.snapshot(),
      writeNow: async () => {},
    });
    shard.blockingReads.length = 0;
    return shard;
  }

  #entryOf(command: KvCommand): Entry {
    const data = encodeCommand(command, this.#nowMs);
    return { term: term(1), index: index(++this.#index), kind: EntryKind.Command, data };
  }

  /** Starts the loads that a replica starts when it appends the command to its log. */
  prefetch(command: KvCommand): void {
    this.machine.prefetch(this.#entryOf(command));
  }

  /** Applies a command without loading its rows first. */
  apply(command: KvCommand): KvResult {
    return this.machine.apply(this.#entryOf(command));
  }

  /** Loads the rows of a command and applies it, as the applier does. */
  async run(command: KvCommand): Promise<KvResult> {
    const entry = this.#entryOf(command);
    for (let step = 0; step < MAX_LOAD_STEPS; step++) {
      const load = this.machine.prepare(entry);
      if (load === null) return this.machine.apply(entry);
      await load;
    }
    throw new Error(`${command.kind} does not finish loading`);
  }
}
