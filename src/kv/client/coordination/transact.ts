/**
 * Runs a function as an optimistic transaction, as in FoundationDB: records its reads, buffers its writes, and commits
 * them if nothing that it read has changed.
 *
 * The reads happen at different times, but the commit compares all of them at one instant. If they hold, the function
 * has seen exactly the state of that instant, and so could have run then. A key that was created and deleted in between
 * does not matter: the function saw only that it is missing, which is true again.
 */
import { slotOfKey } from '../../../shardctrl/model/slots.js';
import { isBounded, isInt64, outOfRange, parseInt64 } from '../../api/data/counter.js';
import type { OpName } from '../../api/index.js';
import { MAX_TXN_KEYS } from '../../api/limits/cluster-limits.js';
import { abortable } from '../abort.js';
import { checkedKey, checkNoOptions, checkOptions, FUNCTION, type KeyInput, type ValueInput } from '../arguments.js';
import type { KeyModes } from '../calls/key-turns.js';
import { OptimisticCall, type Run, resolverOf } from '../calls/optimistic-call.js';
import type { ClientContext } from '../context.js';
import { clientError, hasCode, OutcomeUnknown } from '../errors.js';
import { asJson, decodeJson, encodeJson } from '../keys/json.js';
import { VALUE_OPTIONS } from '../keys/key-calls.js';
import type { KeyClient } from '../keys/key-client.js';
import { checkJsonRead, checkNotLock } from '../keys/lock-keys.js';
import { COUNTER_OPTIONS, keyJson, type Operation, operationJson, operations, setsExpiry } from '../keys/operations.js';
import type { CallOptions, CounterOptions, GetResult, NewExpiry, ParseOptions, ValueOptions } from '../types.js';
import { sendTxn, type TxnResultJson } from './transaction.js';

/** A key as the function sees it, including its own writes. */
export interface TransactValue<T = Buffer> {
  readonly value: T;
  readonly contentType: string;
}

/** Reads and writes keys within `transact()`. Writes take effect at the commit, but later reads see them at once. */
export interface TransactScope {
  /** Reads a key. Returns null if it does not exist. */
  get(key: KeyInput): Promise<TransactValue | null>;
  getJson<T = unknown>(key: KeyInput, options?: ParseOptions<T>): Promise<TransactValue<T> | null>;
  /**
   * Writes a key. After `get` or `getJson` of that key, it keeps its expiry or lease unless `options` set one;
   * `ttl: 'none'` removes them. A key that was not read is replaced entirely, as by `client.put()`.
   */
  put(key: KeyInput, value: ValueInput, options?: ValueOptions): void;
  putJson<T>(key: KeyInput, value: T, options?: ValueOptions): void;
  delete(key: KeyInput): void;
  /**
   * Adds to a counter. As the only use of its key, it reads nothing and so causes no conflict, even with bounds. If the
   * result is outside `min` and `max`, `transact()` throws `out_of_range` and applies nothing.
   */
  incr(key: KeyInput, by?: number | bigint, options?: CounterOptions): void;
  /** Sets or removes the expiry if the key exists. */
  touch(key: KeyInput, expiry: NewExpiry): void;
}

interface KeyUse {
  readonly key: Buffer;
  /** The buffered writes in order. A write that replaces the key entirely discards the earlier ones. */
  writes: readonly Operation[];
  /** True once the function has called `get` for the key. */
  wasRead?: boolean;
  reading?: Promise<GetResult | null>;
  /** Set once the read has completed. `moved` aborts when the client leaves the cluster that responded. */
  seen?: { readonly revision: string | null; readonly moved: AbortSignal };
}

/** True if the key's state after the operation does not depend on its state before. */
function overwrites({ op, ttl }: Operation): boolean {
  switch (op) {
    case 'delete':
      return true;
    case 'put':
      return ttl !== 'keep';
    case 'get':
    case 'incr':
    case 'touch':
    case 'append':
      return false;
  }
}

/** Applies a write to a key's state, given as the put that would produce it, or as null for a missing key. */
function applied(state: Operation | null, write: Operation): Operation | null {
  switch (write.op) {
    case 'put':
      if (write.ttl !== 'keep') return write;
      return { ...(state ?? { ...write, ttl: undefined }), value: write.value!, contentType: write.contentType! };
    case 'touch':
      return state && { ...write, op: 'put', value: state.value!, contentType: state.contentType! };
    case 'incr': {
      const { by, min, max, ...created } = write;
      const count = state === null ? 0n : parseInt64(state.value!.toString('latin1'));
      const sum = count === null ? null : count + BigInt(by!);
      const excess = sum === null ? null : outOfRange(write.key, sum, { min, max });
      if (excess !== null) throw clientError('out_of_range', excess);
      if (sum === null || !isInt64(sum)) {
        throw clientError('not_a_number', `the value of ${write.key} or the sum is not a decimal int64`);
      }
      const value = Buffer.from(String(sum));
      return { ...(state ?? { ...created, op: 'put', contentType: 'text/plain' }), value };
    }
    case 'delete':
      return null;
    case 'get':
    case 'append':
      return state;
  }
}

/** One run of the function. */
class Attempt {
  readonly #context: ClientContext;
  readonly #client: KeyClient;
  readonly #options: CallOptions;
  readonly #uses = new Map<string, KeyUse>();
  readonly #readErrors = new Set<unknown>();
  #hasEnded = false;

  readonly #scope: Pick<TransactScope, Exclude<OpName, 'append'> | keyof TransactScope> = {
    get: async (key, ...none) => {
      checkNoOptions('tx.get', none);
      const use = this.#use(checkedKey(key));
      use.wasRead = true;
      const state = await this.#stateOf(use);
      // A copy, because the function may change the buffer, and read the key again or have it committed.
      return state && { value: Buffer.from(state.value!), contentType: state.contentType! };
    },
    getJson: async (key, options = {}) => {
      checkJsonRead(this.#context, checkedKey(key));
      checkOptions(options, { parse: FUNCTION });
      const found = await this.#scope.get(key);
      return found && { ...found, value: decodeJson(key, found.value, options.parse) };
    },
    put: (key, value, options = {}) => {
      checkOptions(options, VALUE_OPTIONS);
      const put = operations.put(key, value, options);
      this.#write(this.#use(put.key).wasRead && !setsExpiry(options) ? { ...put, ttl: 'keep' } : put);
    },
    putJson: (key, value, options = {}) => {
      checkOptions(options, VALUE_OPTIONS);
      this.#scope.put(key, encodeJson(value), asJson(options));
    },
    delete: (key, ...none) => {
      checkNoOptions('tx.delete', none);
      this.#write(operations.delete(key));
    },
    incr: (key, by = 1, options = {}) => {
      checkOptions(options, COUNTER_OPTIONS);
      this.#write(operations.incr(key, by, options));
    },
    touch: (key, expiry, ...none) => {
      checkNoOptions('tx.touch', none);
      this.#write(operations.touch(key, expiry));
    },
  };

  constructor(context: ClientContext, client: KeyClient, options: CallOptions) {
    this.#context = context;
    this.#client = client;
    this.#options = options;
  }

  /** Runs the function, and writes nothing yet. */
  async run<T>(work: (tx: TransactScope) => T | Promise<T>): Promise<Run<T>> {
    let result: T;
    let writes: Operation[];
    try {
      try {
        result = await abortable(Promise.resolve(work(this.#scope)), this.#options.signal);
      } finally {
        this.#hasEnded = true;
      }
      writes = await this.#mergedWrites();
    } catch (error) {
      // The function may have thrown because its reads were inconsistent, so they are validated, and it runs again if
      // they were. Two errors skip that: a failed read, which earlier reads cannot have caused, and the unknown outcome
      // of a write that the function made outside the transaction, which another run could apply twice.
      if (this.#readErrors.has(error) || error instanceof OutcomeUnknown) throw error;
      this.#options.signal?.throwIfAborted();
      const validate = async () => {
        if (await this.#commit([])) throw error;
        return { conflict: null };
      };
      return { keys: this.#keyModes([]), commit: validate };
    }
    return {
      keys: this.#keyModes(writes),
      commit: async () => ((await this.#commit(writes)) ? { result } : { conflict: null }),
    };
  }

  #keyModes(writes: readonly Operation[]): KeyModes {
    const written = new Set(writes.map(({ key }) => key.toString('latin1')));
    const used = [...this.#uses].filter(([name, { seen }]) => seen || written.has(name));
    return new Map(used.map(([name, { seen }]) => [name, !seen ? 'write' : written.has(name) ? 'update' : 'read']));
  }

  #use(key: Buffer): KeyUse {
    if (this.#hasEnded) throw new TypeError('the transaction has ended; await every call within its function');
    const name = key.toString('latin1');
    const use = this.#uses.get(name) ?? { key: Buffer.from(key), writes: [] };
    // Fail before the limit is exceeded: the server would also reject the commit that only validates the reads.
    if (!this.#uses.has(name) && this.#uses.size === MAX_TXN_KEYS) {
      throw clientError('invalid_body', `a transaction can use at most ${MAX_TXN_KEYS} keys`);
    }
    this.#uses.set(name, use);
    return use;
  }

  #write(operation: Operation): void {
    const use = this.#use(operation.key);
    const { value } = operation;
    const write = { ...operation, key: use.key, ...(value && { value: Buffer.from(value) }) };
    // An earlier bounded increment is kept, because it must still fail the transaction if it leaves its bounds.
    use.writes = overwrites(write) && !use.writes.some(isBounded) ? [write] : [...use.writes, write];
  }

  /** Returns the key's state after the writes made before this call. Reads the key if it depends on that. */
  async #stateOf(use: KeyUse): Promise<Operation | null> {
    const { key, writes } = use;
    const stored = writes[0] !== undefined && overwrites(writes[0]) ? null : await this.#read(use);
    const state: Operation | null = stored && {
      op: 'put',
      key,
      value: stored.value,
      contentType: stored.contentType,
      ttl: 'keep',
    };
    return writes.reduce(applied, state);
  }

  async #read(use: KeyUse): Promise<GetResult | null> {
    use.reading ??= this.#client.get(use.key, this.#options);
    try {
      const stored = await use.reading;
      use.seen ??= { revision: stored?.revision ?? null, moved: this.#context.identity.moved };
      return stored;
    } catch (error) {
      this.#readErrors.add(error);
      throw error;
    }
  }

  /** Merges each key's buffered writes into one, because a transaction can write a key only once. */
  #mergedWrites(): Promise<Operation[]> {
    const written = [...this.#uses.values()].filter(({ writes }) => writes.length > 0);
    const merge = async (use: KeyUse): Promise<Operation> => {
      const { key, writes } = use;
      const write = writes.length === 1 ? writes[0]! : ((await this.#stateOf(use)) ?? operations.delete(key));
      checkNotLock(this.#context, write.op, key, use.seen && (await use.reading));
      return write;
    };
    return Promise.all(written.map(merge));
  }

  /** Applies the writes if all reads still hold, and resolves to whether they did. */
  async #commit(writes: readonly Operation[]): Promise<boolean> {
    const reads = [...this.#uses.values()].flatMap(({ key, seen }) => (seen === undefined ? [] : { key, ...seen }));
    // A single read without writes is consistent by itself, and needs no validation.
    if (writes.length === 0 && reads.length <= 1) return true;
    // Revisions mean nothing in another cluster.
    const hasMoved = (): boolean => reads.some(({ moved }) => moved.aborted);
    if (hasMoved()) return false;
    const compare = reads.map(({ key, revision }) => ({ ...keyJson(key), revision: revision ?? '0' }));
    const [anchor] = [...reads, ...writes].map(({ key }) => key).sort(Buffer.compare);
    try {
      const txn = { compare, success: writes.map(operationJson) };
      return (await sendTxn(this.#context, txn, this.#options, slotOfKey(anchor!))).succeeded;
    } catch (error) {
      if (error instanceof OutcomeUnknown) {
        const resolve = resolverOf(this.#context, error, ({ succeeded }: TxnResultJson) => succeeded);
        // Omit the idempotency key, which would invite a retry: another run could apply the writes twice.
        throw new OutcomeUnknown(error.detail, null, resolve);
      }
      if (hasMoved() && hasCode(error, 'wrong_cluster')) return false;
      throw error;
    }
  }
}

export async function transact<T>(
  context: ClientContext,
  client: KeyClient,
  work: (tx: TransactScope) => T | Promise<T>,
  options: CallOptions,
): Promise<T> {
  // Each request gets the full timeout: cutting the commit short would turn a conflict into an unknown outcome.
  return new OptimisticCall(context, options).run(() => new Attempt(context, client, options).run(work));
}
