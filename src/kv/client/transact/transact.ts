/**
 * Runs a function as an optimistic transaction, as in FoundationDB: records its reads, buffers its writes, and commits
 * them if nothing that it read has changed.
 *
 * The reads happen at different times, but the commit compares all of them at one instant. If they hold, the function
 * has seen exactly the state of that instant, and so could have run then. A key that was created and deleted in between
 * does not matter: the function saw only that it is missing, which is true again. The same holds for a range.
 * A run that has read only a snapshot and writes nothing needs no commit; see read-source.ts.
 */

import type { OpName } from '../../api/index.ts';
import { abortable } from '../abort.ts';
import { BOOLEAN, checkedKey, checkNoOptions, checkOptions, FUNCTION, NUMBER } from '../arguments.ts';
import { OptimisticCall, type Run, resolverOf } from '../calls/optimistic-call.ts';
import type { ClientContext } from '../context.ts';
import { anchorSlot, sendTxn, type TxnResultJson } from '../coordination/transaction.ts';
import { hasCode, OutcomeUnknown } from '../errors.ts';
import { asJson, decodeJson, encodeJson } from '../keys/json.ts';
import { ENTRY_OPTIONS, VALUE_OPTIONS } from '../keys/key-calls.ts';
import type { KeyClient } from '../keys/key-client.ts';
import { checkJsonRead } from '../keys/lock-keys.ts';
import { COUNTER_OPTIONS, keyJson, type Operation, operationJson, operations, setsExpiry } from '../keys/operations.ts';
import { BOUNDS, checkListOptions } from '../keys/ranges.ts';
import { getIn } from '../keys/view.ts';
import type { CallOptions } from '../types.ts';
import { KeyUses, nameOf } from './key-uses.ts';
import { RangeReads } from './range-reads.ts';
import { ReadSource } from './read-source.ts';
import type { TransactScope } from './scope.ts';

const RANGE_OPTIONS = { ...BOUNDS, limit: NUMBER, reverse: BOOLEAN };
const LIST_OPTIONS = { ...RANGE_OPTIONS, keysOnly: BOOLEAN };

/** One run of the function. */
class Attempt {
  readonly #context: ClientContext;
  readonly #options: CallOptions;
  readonly #source: ReadSource;
  readonly #keys: KeyUses;
  readonly #ranges: RangeReads;
  /** The keys that the function has read or listed. A put keeps their expiry. */
  readonly #known = new Set<string>();

  readonly #scope: Pick<TransactScope, OpName | keyof TransactScope> = {
    get: async (key, ...none) => {
      checkNoOptions('tx.get', none);
      const bytes = checkedKey(key);
      this.#known.add(nameOf(bytes));
      const state = await this.#keys.get(bytes);
      // A copy, because the function may change the buffer, and read the key again or have it committed.
      return state && { value: Buffer.from(state.value!), contentType: state.contentType! };
    },
    getJson: async (key, options = {}) => {
      checkJsonRead(this.#context, checkedKey(key));
      checkOptions(options, { parse: FUNCTION });
      const found = await this.#scope.get(key);
      return found && { ...found, value: decodeJson(key, found.value, options.parse) };
    },
    list: async (options = {}) => {
      checkListOptions(options, LIST_OPTIONS);
      this.#keys.checkRunning();
      const items = await this.#ranges.list(options);
      for (const { key } of items) this.#known.add(nameOf(key));
      return items;
    },
    listJson: async (options = {}) => {
      checkListOptions(options, { ...RANGE_OPTIONS, parse: FUNCTION });
      const { parse, ...range } = options;
      return (await this.#scope.list(range)).map((item) => ({
        ...item,
        value: decodeJson(item.key, item.value!, parse),
      }));
    },
    count: async (options = {}) => {
      checkListOptions(options, LIST_OPTIONS);
      this.#keys.checkRunning();
      return this.#ranges.count(options);
    },
    put: (key, value, options = {}) => {
      checkOptions(options, VALUE_OPTIONS);
      const put = operations.put(key, value, options);
      this.#keys.write(this.#known.has(nameOf(put.key)) && !setsExpiry(options) ? { ...put, ttl: 'keep' } : put);
    },
    putJson: (key, value, options = {}) => {
      checkOptions(options, VALUE_OPTIONS);
      this.#scope.put(key, encodeJson(value), asJson(options));
    },
    delete: (key, ...none) => {
      checkNoOptions('tx.delete', none);
      this.#keys.write(operations.delete(key));
    },
    incr: (key, by = 1, options = {}) => {
      checkOptions(options, COUNTER_OPTIONS);
      this.#keys.write(operations.incr(key, by, options));
    },
    touch: (key, expiry, ...none) => {
      checkNoOptions('tx.touch', none);
      this.#keys.write(operations.touch(key, expiry));
    },
    append: (log, value, options = {}) => {
      checkOptions(options, ENTRY_OPTIONS);
      this.#keys.write(operations.append(log, value, options));
    },
    appendJson: (log, value, options = {}) => {
      checkOptions(options, ENTRY_OPTIONS);
      this.#scope.append(log, encodeJson(value), asJson(options));
    },
  };

  constructor(context: ClientContext, client: KeyClient, source: ReadSource, options: CallOptions) {
    this.#source = source;
    this.#context = context;
    this.#options = options;
    this.#keys = new KeyUses(context, (key) => {
      const snapshot = source.snapshotFor(key);
      return snapshot === undefined ? client.get(key, options) : getIn(context, snapshot, key, options);
    });
    this.#ranges = new RangeReads(context, this.#keys, source, options);
  }

  /** Runs the function, and writes nothing yet. */
  async run<T>(work: (tx: TransactScope) => T | Promise<T>): Promise<Run<T>> {
    let result: T;
    let writes: Operation[] = [];
    await this.#source.beginRun();
    try {
      try {
        result = await abortable(Promise.resolve(work(this.#scope)), this.#options.signal);
      } finally {
        this.#keys.end();
      }
      writes = await this.#keys.mergedWrites();
    } catch (error) {
      if (this.#keys.isReadError(error) && hasCode(error, 'snapshot_expired'))
        return { keys: new Map(), commit: async () => ({ conflict: null }) };
      // The function may have thrown because its reads were inconsistent, so they are validated, and it runs again if
      // they were. Two errors skip that: a failed read, which earlier reads cannot have caused, and the unknown outcome
      // of a write that the function made outside the transaction, which another run could apply twice.
      if (this.#keys.isReadError(error) || error instanceof OutcomeUnknown) throw error;
      this.#options.signal?.throwIfAborted();
      return this.#runOf([], () => {
        throw error;
      });
    } finally {
      await this.#source.endRun(writes.length > 0);
    }
    return this.#runOf(writes, () => result);
  }

  /** @param finish ends the call after a commit without a conflict */
  #runOf<T>(writes: readonly Operation[], finish: () => T): Run<T> {
    const modes = (isWide: boolean) => new Map([...this.#keys.modes(writes), ...this.#ranges.modes(writes, isWide)]);
    return {
      keys: modes(false),
      commit: async () => ((await this.#commit(writes)) ? { result: finish() } : { conflict: null, keys: modes(true) }),
    };
  }

  /** Applies the writes if all reads still hold, and resolves to whether they did. */
  async #commit(writes: readonly Operation[]): Promise<boolean> {
    const [keys, pages] = [this.#keys.reads, this.#ranges.reads];
    // A single key, page or snapshot without writes is consistent by itself, and needs no validation.
    if (writes.length === 0 && (keys.length + pages.length <= 1 || this.#source.isConsistent)) return true;
    // Revisions and fingerprints mean nothing in another cluster.
    const hasMoved = (): boolean => [...keys, ...pages].some(({ moved }) => moved.aborted);
    if (hasMoved()) return false;
    const compare = [
      ...keys.map(({ key, revision }) => ({ ...keyJson(key), revision: revision ?? '0' })),
      ...pages.map(({ fingerprint }) => ({ fingerprint })),
    ];
    try {
      const txn = { compare, success: writes.map(operationJson) };
      return (await sendTxn(this.#context, txn, this.#options, anchorSlot([...keys, ...writes]))).succeeded;
    } catch (error) {
      if (error instanceof OutcomeUnknown) {
        const resolve = resolverOf(this.#context, error, ({ succeeded }: TxnResultJson) => succeeded);
        // Omit the idempotency key, which would invite a retry: another run could apply the writes twice.
        throw new OutcomeUnknown(error.detail, null, resolve);
      }
      if (hasMoved() && hasCode(error, 'wrong_cluster')) return false;
      throw this.#keys.causeOf(error);
    }
  }
}

export async function transact<T>(
  context: ClientContext,
  client: KeyClient,
  work: (tx: TransactScope) => T | Promise<T>,
  options: CallOptions,
): Promise<T> {
  const source = new ReadSource(context, options);
  // Each request gets the full timeout: cutting the commit short would turn a conflict into an unknown outcome.
  return new OptimisticCall(context, options).run(() => new Attempt(context, client, source, options).run(work));
}
