/** Builds and commits transactions. */
import { slotOfKey } from '../../../shardctrl/model/slots.ts';
import type { Op, OpName, OpResult } from '../../api/index.ts';
import {
  checkedKey,
  checkNoOptions,
  checkOptions,
  checkText,
  checkType,
  type KeyInput,
  keyBytes,
  STRING,
  type ValueInput,
  valueBytes,
} from '../arguments.ts';
import { type Call, jsonBody } from '../calls/call.ts';
import type { ClientContext } from '../context.ts';
import { asJson, encodeJson } from '../keys/json.ts';
import { ENTRY_OPTIONS, IDEMPOTENT_OPTIONS, VALUE_OPTIONS } from '../keys/key-calls.ts';
import { checkNotLock } from '../keys/lock-keys.ts';
import {
  COUNTER_OPTIONS,
  idempotencyKeyOf,
  keyJson,
  type Operation,
  operationJson,
  operations,
} from '../keys/operations.ts';
import { BOUNDS, type KeyBounds } from '../keys/ranges.ts';
import { readResult, readView } from '../responses.ts';
import type {
  CopyOptions,
  CounterOptions,
  EntryOptions,
  IdempotentOptions,
  NewExpiry,
  OperationResults,
  ValueOptions,
} from '../types.ts';

type Test = { revision: string } | { exists: boolean } | { value: string; encoding?: Op['key_encoding'] };

type RangeTest =
  | { readonly fingerprint: string }
  | ({ readonly [Bound in keyof KeyBounds]?: string } & Pick<Op, 'key_encoding'> & { readonly exists: boolean });

/** The request body of `POST /v1/txn`. */
export interface TxnJson {
  readonly compare?: readonly ((Pick<Op, 'key' | 'key_encoding'> & Test) | RangeTest)[];
  readonly success?: readonly Op[];
  readonly failure?: readonly Op[];
}

/** The response body of `POST /v1/txn`. */
export interface TxnResultJson {
  readonly succeeded: boolean;
  readonly results: readonly OpResult[];
}

const PUT_OPTIONS = { ...VALUE_OPTIONS, logStamp: STRING };
const CONDITION_HINT = ' in a transaction; for a condition, use ifRevision() or ifExists()';

type Results = readonly unknown[];
/** Operations added in a loop are not part of the builder's type, so more results may follow. */
type AndMore<Known extends Results> = [...Known, ...OperationResults[keyof OperationResults][]];
type With<Then extends Results, Else extends Results, Name extends keyof OperationResults> = Transaction<
  [...Then, OperationResults[Name]],
  Else
>;

/** `results` belongs to the branch that ran, and holds what the client's methods of the same names return. */
export type TxnResult<Then extends Results = [], Else extends Results = []> =
  | { readonly succeeded: true; readonly results: AndMore<Then> }
  | { readonly succeeded: false; readonly results: AndMore<Else> };

/** Returns the slot whose shard coordinates a transaction: that of its smallest log, or else of its smallest key. */
export function anchorSlot(uses: readonly { readonly key: Buffer; readonly op?: OpName }[]): number | undefined {
  const appends = uses.filter(({ op }) => op === 'append');
  const [anchor] = (appends.length > 0 ? appends : uses).map(({ key }) => key).sort(Buffer.compare);
  return anchor && slotOfKey(anchor);
}

/** Sends a transaction, to the leader of `slot` if one is given. The server validates the document. */
export async function sendTxn(
  context: ClientContext,
  txn: TxnJson,
  options: IdempotentOptions,
  slot?: number,
): Promise<TxnResultJson> {
  checkType('transaction', txn, ['Object']);
  checkOptions(options, IDEMPOTENT_OPTIONS);
  const ops = [txn.success ?? [], txn.failure ?? []].flat();
  for (const operation of context.heldLocks.size > 0 ? ops : []) {
    if (typeof operation?.key !== 'string') continue;
    const encoding = operation.key_encoding === 'base64' ? 'base64' : 'utf8';
    checkNotLock(context, operation.op, Buffer.from(operation.key, encoding));
  }
  // Reads need no idempotency key, which would limit the size of the response.
  const writes = ops.some((operation) => operation?.op !== 'get');
  const idempotencyKey = writes || options.idempotencyKey ? idempotencyKeyOf(context, options) : undefined;
  const { headers, body } = jsonBody(txn);
  if (idempotencyKey !== undefined) headers['Idempotency-Key'] = idempotencyKey;
  const safety = !writes ? 'read' : idempotencyKey === undefined ? 'once' : 'keyed';
  const bound = [txn.compare ?? []].flat().some((test) => 'revision' in Object(test) || 'fingerprint' in Object(test));
  const lease = ops.map((operation) => (operation?.op === 'put' ? operation.lease : undefined)).find(Boolean);
  const call: Call = { method: 'POST', path: '/v1/txn', headers, body, slot, lease, safety, bound };
  return context.caller.call(call, options, (response) => readView<TxnResultJson>(response, 'results'));
}

/**
 * An atomic, strictly serializable transaction over up to 1,000 keys on any shards. If all conditions hold, its
 * operations run; otherwise those given to `else()`. Every method adds to this builder and returns it.
 */
export class Transaction<Then extends Results = [], Else extends Results = []> implements Record<OpName, unknown> {
  readonly #context: ClientContext;
  readonly #conditions: { readonly key: Buffer; readonly test: Test }[] = [];
  readonly #ranges: RangeTest[] = [];
  readonly #success: Operation[] = [];
  readonly #failure: Operation[] = [];

  constructor(context: ClientContext) {
    this.#context = context;
  }

  /**
   * Requires that the key has this revision, or with null that it does not exist.
   * @example txn.ifRevision('users/42', user?.revision ?? null)
   */
  ifRevision(key: KeyInput, revision: string | null): this {
    checkType('revision', revision, ['string', 'null']);
    if (revision === null) return this.ifAbsent(key);
    checkText('revision', revision, /^[0-9]+$/, 'digits');
    return this.#require(key, { revision });
  }

  /** Requires that the key has exactly this value. */
  ifValue(key: KeyInput, value: ValueInput): this {
    return this.#require(key, { value: valueBytes(value).toString('base64'), encoding: 'base64' });
  }

  /** Requires that the key exists. */
  ifExists(key: KeyInput): this {
    return this.#require(key, { exists: true });
  }

  /** Requires that the key does not exist. */
  ifAbsent(key: KeyInput): this {
    return this.#require(key, { exists: false });
  }

  /**
   * Requires that the range has no key.
   * @example txn.ifEmpty({ prefix: 'files/{docs}/' }).delete('folders/{docs}')
   */
  ifEmpty(range: KeyBounds): this {
    return this.#requireRange(range, false);
  }

  /** Requires that the range has at least one key. */
  ifNotEmpty(range: KeyBounds): this {
    return this.#requireRange(range, true);
  }

  /**
   * Requires that the range that a page covers still has the same keys, at the same revisions.
   * @example txn.ifFingerprint((await client.listPage({ prefix: 'seats/', fingerprint: true })).fingerprint)
   */
  ifFingerprint(fingerprint: string | undefined): this {
    checkType('fingerprint', fingerprint, ['string'], '; pass { fingerprint: true } to listPage()');
    this.#ranges.push({ fingerprint: fingerprint! });
    return this;
  }

  /** Requires that the lock is still held at commit. This is safe even if the holder was paused. */
  ifHeld(lock: { readonly key: KeyInput; readonly value: string; readonly token?: bigint }): this {
    // The value alone is not enough: after the lock's key was deleted, a delayed request can acquire the lock again for
    // the same lease, which stores the same value.
    if (lock.token !== undefined) this.#require(lock.key, { revision: `${lock.token}` });
    return this.ifValue(lock.key, lock.value);
  }

  /** Reads a key as it was before the transaction. */
  get(key: KeyInput, ...none: []): With<Then, Else, 'get'> {
    checkNoOptions('get', none);
    return this.#add(operations.get(key));
  }

  /** Writes a key, replacing its value and expiry. The branch can have no other write to the key. */
  put(key: KeyInput, value: ValueInput, options: ValueOptions & CopyOptions = {}): With<Then, Else, 'put'> {
    checkOptions(options, PUT_OPTIONS);
    return this.#add(operations.put(key, value, options));
  }

  /** Writes a value as JSON. */
  putJson<T>(key: KeyInput, value: T, options: ValueOptions = {}): With<Then, Else, 'put'> {
    checkOptions(options, VALUE_OPTIONS);
    return this.put(key, encodeJson(value), asJson(options));
  }

  /** Deletes a key if it exists. */
  delete(key: KeyInput, ...none: []): With<Then, Else, 'delete'> {
    checkNoOptions('delete', none, CONDITION_HINT);
    return this.#add(operations.delete(key));
  }

  /** Adds to a counter, possibly again. If it is not a number or leaves its bounds, the commit throws and applies nothing. */
  incr(key: KeyInput, by: number | bigint = 1, options: CounterOptions = {}): With<Then, Else, 'incr'> {
    checkOptions(options, COUNTER_OPTIONS);
    return this.#add(operations.incr(key, by, options));
  }

  /** Sets or removes the expiry if the key exists. */
  touch(key: KeyInput, expiry: NewExpiry, ...none: []): With<Then, Else, 'touch'> {
    checkNoOptions('touch', none, CONDITION_HINT);
    return this.#add(operations.touch(key, expiry));
  }

  /** Adds an entry to a log. Several appends get consecutive positions. The logs of a branch must share a hash tag. */
  append(log: KeyInput, value: ValueInput, options: EntryOptions = {}): With<Then, Else, 'append'> {
    checkOptions(options, ENTRY_OPTIONS);
    return this.#add(operations.append(log, value, options));
  }

  /** Like `append()`, but stores the value as JSON. */
  appendJson<T>(log: KeyInput, value: T, options: EntryOptions = {}): With<Then, Else, 'append'> {
    checkOptions(options, ENTRY_OPTIONS);
    return this.append(log, encodeJson(value), asJson(options));
  }

  /**
   * Adds operations that run instead if a condition does not hold.
   * @example client.txn().ifAbsent('owner').put('owner', 'ada').else((txn) => txn.get('owner'))
   */
  else<More extends Results>(build: (txn: Transaction) => Transaction<More>): Transaction<Then, [...Else, ...More]> {
    const branch = new Transaction(this.#context);
    if (build(branch) instanceof Promise) throw new TypeError('else: expected a synchronous function');
    if (branch.#conditions.length + branch.#ranges.length + branch.#failure.length > 0)
      throw new TypeError('else: expected only operations');
    this.#failure.push(...branch.#success);
    return this as never;
  }

  /**
   * Runs the transaction. Retries apply it at most once. A condition that does not hold is not an error.
   * @throws QuorateError if nothing was applied
   * @throws OutcomeUnknown if it may have been applied, as a whole
   */
  async commit(options: IdempotentOptions = {}): Promise<TxnResult<Then, Else>> {
    const txn = {
      compare: [...this.#conditions.map(({ key, test }) => ({ ...keyJson(key), ...test })), ...this.#ranges],
      success: this.#success.map(operationJson),
      failure: this.#failure.map(operationJson),
    };
    const slot = anchorSlot([...this.#conditions, ...this.#success, ...this.#failure]);
    const { succeeded, results } = await sendTxn(this.#context, txn, options, slot);
    const branch = succeeded ? txn.success : txn.failure;
    return { succeeded, results: branch.map(({ op }, index) => readResult(op, results[index])) } as TxnResult<
      Then,
      Else
    >;
  }

  #require(key: KeyInput, test: Test): this {
    this.#conditions.push({ key: checkedKey(key), test });
    return this;
  }

  #requireRange(range: KeyBounds, exists: boolean): this {
    checkType('range', range, ['Object'], '; write { prefix } or { start, end }');
    checkOptions(range, BOUNDS);
    const bounds = Object.entries(range).flatMap(([name, bound]) =>
      bound === undefined ? [] : [[name, keyBytes(bound, name).toString('base64')]],
    );
    if (bounds.length === 0) throw new TypeError("range: expected prefix, start or end; use prefix: '' for all keys");
    this.#ranges.push({ ...Object.fromEntries(bounds), key_encoding: 'base64', exists });
    return this;
  }

  #add<Next>(operation: Operation): Next {
    this.#success.push(operation);
    return this as never;
  }
}
