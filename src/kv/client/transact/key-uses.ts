/** The keys that one run of a `transact` function has read, and the writes that it has buffered. */
import {
  combineIncrements,
  findFailure,
  type Increment,
  isBounded,
  isInt64,
  outOfRange,
  parseInt64,
} from '../../api/data/counter.ts';
import { entryKey, positionOf } from '../../api/data/log-keys.ts';
import { MAX_TXN_KEYS } from '../../api/limits/cluster-limits.ts';
import type { KeyModes } from '../calls/key-turns.ts';
import type { ClientContext } from '../context.ts';
import { clientError, outOfRangeError, QuorateError } from '../errors.ts';
import { checkNotLock } from '../keys/lock-keys.ts';
import { type Operation, operations } from '../keys/operations.ts';
import type { GetResult } from '../types.ts';

export interface PendingWrites {
  readonly key: Buffer;
  /**
   * The buffered writes in order. A write that replaces the key entirely discards the earlier ones. Appends belong to
   * the log's counter, which then has no other writes.
   */
  readonly writes: readonly Operation[];
}

interface KeyUse extends PendingWrites {
  writes: readonly Operation[];
  reading?: Promise<GetResult | null>;
  /** Set once the read has completed. `moved` aborts when the client leaves the cluster that responded. */
  seen?: { readonly revision: string | null; readonly moved: AbortSignal };
}

export const nameOf = (key: Buffer): string => key.toString('latin1');

/** Returns the state of a stored key, in the form that `applied` takes. */
export const stateOfStored = (key: Buffer, value: Buffer, contentType: string): Operation => ({
  op: 'put',
  key,
  value,
  contentType,
  ttl: 'keep',
});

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

const notANumber = (key: Buffer): QuorateError =>
  clientError('not_a_number', `the value of ${key} or the sum is not a decimal int64`);

const incrementsOf = (writes: readonly Operation[]): Increment[] =>
  writes.map(({ by, min, max }) => ({ by: BigInt(by!), min, max }));

/** Returns one write with the effect of all `writes`, or null if finding it takes the key's state. */
function combined(writes: readonly Operation[]): Operation | null {
  if (writes.length === 1) return writes[0]!;
  const increment = writes.every(({ op }) => op === 'incr') ? combineIncrements(incrementsOf(writes)) : null;
  // Only the first increment can create the key, so only its expiry counts.
  return increment && { ...writes[0]!, ...increment, by: String(increment.by) };
}

/** Applies a write to a key's state, given as the put that would produce it, or as null for a missing key. */
export function applied(state: Operation | null, write: Operation): Operation | null {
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
      if (excess !== null) throw outOfRangeError(write.key, excess);
      if (sum === null || !isInt64(sum)) throw notANumber(write.key);
      const value = Buffer.from(String(sum));
      return { ...(state ?? { ...created, op: 'put', contentType: 'text/plain' }), value };
    }
    case 'append':
      return applied(state, { op: 'incr', key: write.key, by: '1' });
    case 'delete':
      return null;
    case 'get':
      return state;
  }
}

export class KeyUses {
  readonly #context: ClientContext;
  readonly #get: (key: Buffer) => Promise<GetResult | null>;
  readonly #uses = new Map<string, KeyUse>();
  /** The appends to all logs, in order. */
  readonly #appends: Operation[] = [];
  readonly #readErrors = new Set<unknown>();
  #hasEnded = false;

  constructor(context: ClientContext, get: (key: Buffer) => Promise<GetResult | null>) {
    this.#context = context;
    this.#get = get;
  }

  /** The keys that have been read from the cluster. */
  get reads(): { readonly key: Buffer; readonly revision: string | null; readonly moved: AbortSignal }[] {
    return [...this.#uses.values()].flatMap(({ key, seen }) => (seen === undefined ? [] : { key, ...seen }));
  }

  /** Makes further calls of the function fail. */
  end(): void {
    this.#hasEnded = true;
  }

  checkRunning(): void {
    if (this.#hasEnded) throw new TypeError('the transaction has ended; await every call within its function');
  }

  /** Awaits a read from the cluster, and remembers its error for `isReadError`. */
  async tracked<T>(reading: Promise<T>): Promise<T> {
    try {
      return await reading;
    } catch (error) {
      this.#readErrors.add(error);
      throw error;
    }
  }

  isReadError(error: unknown): boolean {
    return this.#readErrors.has(error);
  }

  /** Returns the key's state after the writes made before this call. */
  async get(key: Buffer): Promise<Operation | null> {
    const use = this.#use(key);
    const mayBeEntry = this.#appends.length > 0 && use.writes.length === 0;
    const log = mayBeEntry ? this.#logOf(use.key) : undefined;
    const state = await this.#stateOf(use);
    // An append never overwrites, so only a missing key can be one of the function's own entries.
    if (state !== null || log === undefined) return state;
    return (await this.entriesOf(log)).find((entry) => entry.key.equals(use.key)) ?? null;
  }

  write(operation: Operation): void {
    const isAppend = operation.op === 'append';
    const use = this.#use(operation.key, isAppend ? 1 : 0);
    if (use.writes.length > 0 && (use.writes[0]!.op === 'append') !== isAppend) {
      throw clientError('invalid_body', `a transaction cannot both append to the log ${use.key} and write its counter`);
    }
    const { value } = operation;
    const write = { ...operation, key: use.key, ...(value && { value: Buffer.from(value) }) };
    // An earlier bounded increment is kept, because it must still fail the transaction if it leaves its bounds.
    use.writes = overwrites(write) && !use.writes.some(isBounded) ? [write] : [...use.writes, write];
    if (isAppend) this.#appends.push(write);
  }

  /** Returns the writes made so far, by key. Later writes do not change the result. */
  pendingWrites(): PendingWrites[] {
    return [...this.#uses.values()].flatMap(({ key, writes }) => (writes.length > 0 ? { key, writes } : []));
  }

  /** Returns the puts of the entries that appends to one log will create. Reads the counter. */
  async entriesOf({ key, writes }: PendingWrites): Promise<Operation[]> {
    const counter = await this.#stateOf(this.#uses.get(nameOf(key))!, writes);
    const first = BigInt(counter!.value!.toString('latin1')) - BigInt(writes.length - 1);
    return writes.map((write, index) => ({ ...write, op: 'put', key: entryKey(key, first + BigInt(index)) }));
  }

  /** Merges each key's buffered writes into one, because a transaction can write a key only once. Appends come last. */
  async mergedWrites(): Promise<Operation[]> {
    const written = [...this.#uses.values()].filter(({ writes }) => writes.length > 0 && writes[0]!.op !== 'append');
    const merge = async (use: KeyUse): Promise<Operation> => {
      const { key, writes } = use;
      const write = combined(writes) ?? (await this.#stateOf(use)) ?? operations.delete(key);
      checkNotLock(this.#context, write.op, key, use.seen && (await use.reading));
      return write;
    };
    return [...(await Promise.all(written.map(merge))), ...this.#appends];
  }

  /** If the commit has failed on increments that were combined, returns the error of the one that caused it. */
  causeOf(error: unknown): unknown {
    if (!(error instanceof QuorateError) || error.key === undefined) return error;
    const use = this.#uses.get(nameOf(Buffer.from(error.key)));
    const sent = use !== undefined && use.writes.length > 1 ? combined(use.writes) : null;
    if (sent === null) return error;
    const { excess } = findFailure(sent.key, incrementsOf(use!.writes), BigInt(sent.by!), error.detail);
    return excess === null ? notANumber(sent.key) : outOfRangeError(sent.key, excess);
  }

  /** Returns how the run uses its keys, for taking turns. */
  modes(writes: readonly Operation[]): KeyModes {
    const written = new Set(writes.map(({ key }) => nameOf(key)));
    const used = [...this.#uses].filter(([name, { seen }]) => seen || written.has(name));
    return new Map(used.map(([name, { seen }]) => [name, !seen ? 'write' : written.has(name) ? 'update' : 'read']));
  }

  /** @param entries how many entries the caller is about to append, each of which counts as a key */
  #use(key: Buffer, entries = 0): KeyUse {
    this.checkRunning();
    const name = nameOf(key);
    const use = this.#uses.get(name) ?? { key: Buffer.from(key), writes: [] };
    // Fail before the limit is exceeded: the server would also reject the commit that only validates the reads.
    if (this.#uses.size + (this.#uses.has(name) ? 0 : 1) + this.#appends.length + entries > MAX_TXN_KEYS) {
      throw clientError('invalid_body', `a transaction can use at most ${MAX_TXN_KEYS} keys`);
    }
    this.#uses.set(name, use);
    return use;
  }

  /** Returns the appends so far to the log of which `key` would be an entry. */
  #logOf(key: Buffer): PendingWrites | undefined {
    return this.pendingWrites().find((log) => log.writes[0]!.op === 'append' && positionOf(log.key, key) !== null);
  }

  /** Returns the key's state after `writes`. Reads the key if it depends on that. */
  async #stateOf(use: KeyUse, writes = use.writes): Promise<Operation | null> {
    const stored = writes[0] !== undefined && overwrites(writes[0]) ? null : await this.#read(use);
    return writes.reduce(applied, stored && stateOfStored(use.key, stored.value, stored.contentType));
  }

  async #read(use: KeyUse): Promise<GetResult | null> {
    use.reading ??= this.#get(use.key);
    const stored = await this.tracked(use.reading);
    use.seen ??= { revision: stored?.revision ?? null, moved: this.#context.identity.moved };
    return stored;
  }
}
