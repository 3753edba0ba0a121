/** Prepares calls on one key. Checking is separate from sending, so that an invalid batch sends nothing. */

import type { OpName } from '../../api/index.ts';
import {
  CALL_OPTIONS,
  checkOptions,
  type KeyInput,
  LEASE,
  NUMBER,
  type OptionTypes,
  STRING,
  type ValueInput,
} from '../arguments.ts';
import type { Call } from '../calls/call.ts';
import { MIN_TIMEOUT_MS } from '../calls/coalescer.ts';
import type { ClientContext } from '../context.ts';
import { hasCode } from '../errors.ts';
import { readOperation } from '../responses.ts';
import type {
  AppendOptions,
  CallOptions,
  CopyOptions,
  EntryOptions,
  IdempotentOptions,
  IncrOptions,
  NewExpiry,
  OperationResults,
  PutOptions,
  ReadOptions,
  TouchOptions,
  ValueOptions,
  WriteOptions,
} from '../types.ts';
import { LeasedPuts } from './leased-puts.ts';
import { sendCopies } from './log-copies.ts';
import { COUNTER_OPTIONS, EXPIRY_OPTIONS, operations, readCall, writeCall } from './operations.ts';

export const READ_OPTIONS: OptionTypes<ReadOptions> = { consistency: STRING, maxStalenessMs: NUMBER, ...CALL_OPTIONS };
export const VALUE_OPTIONS: OptionTypes<ValueOptions> = { ...EXPIRY_OPTIONS, lease: LEASE, contentType: STRING };
export const IDEMPOTENT_OPTIONS: OptionTypes<IdempotentOptions> = {
  idempotencyKey: ['string', 'boolean'],
  ...CALL_OPTIONS,
};
const INCR_OPTIONS: OptionTypes<IncrOptions> = { ...COUNTER_OPTIONS, ...IDEMPOTENT_OPTIONS };
const TOUCH_OPTIONS: OptionTypes<TouchOptions> = { ifMatch: STRING, ...IDEMPOTENT_OPTIONS };
const WRITE_OPTIONS: OptionTypes<WriteOptions> = { ifNoneMatch: STRING, ...TOUCH_OPTIONS };
export const PUT_OPTIONS: OptionTypes<PutOptions> = { ...VALUE_OPTIONS, ...WRITE_OPTIONS };
const COPY_OPTIONS: OptionTypes<PutOptions & CopyOptions> = { ...PUT_OPTIONS, logStamp: STRING };
export const ENTRY_OPTIONS: OptionTypes<EntryOptions> = { ...EXPIRY_OPTIONS, contentType: STRING };
export const APPEND_OPTIONS: OptionTypes<AppendOptions> = { ...ENTRY_OPTIONS, ...WRITE_OPTIONS };

/** The operations that return null for a missing key. The others create it. */
const NULL_IF_MISSING: Record<OpName, boolean> = {
  get: true,
  put: false,
  delete: true,
  incr: false,
  touch: true,
  append: false,
};

/** Each method checks its arguments and returns a function that makes the call. */
export class KeyCalls implements Record<OpName, unknown> {
  readonly #context: ClientContext;
  readonly #leasedPuts: LeasedPuts;

  constructor(context: ClientContext) {
    this.#context = context;
    this.#leasedPuts = new LeasedPuts(context);
  }

  get(key: KeyInput, options: ReadOptions) {
    checkOptions(options, READ_OPTIONS);
    return this.#sender('get', readCall(this.#context, operations.get(key), options), options);
  }

  put(key: KeyInput, value: ValueInput, options: PutOptions) {
    checkOptions(options, PUT_OPTIONS);
    const operation = operations.put(key, value, options);
    const call = writeCall(this.#context, operation, options);
    const { lease, ifMatch, ifNoneMatch, idempotencyKey = true } = options;
    const mayJoin = lease !== undefined && (ifMatch ?? ifNoneMatch) === undefined && idempotencyKey === true;
    if (!mayJoin || !this.#context.coalesce) return this.#sender('put', call, options);
    return async () => this.#leasedPuts.put(operation, options, (rest) => this.#sender('put', call, rest)());
  }

  /** Returns the call of a put with a `logStamp`, for `sendCopies`. */
  copy(key: KeyInput, value: ValueInput, options: PutOptions & CopyOptions): Call {
    checkOptions(options, COPY_OPTIONS);
    if (options.lease !== undefined) throw new TypeError('logStamp: cannot be combined with a lease');
    // A copy is safe to repeat. An idempotency record for each entry would only slow an import down.
    const { idempotencyKey = false } = options;
    return writeCall(this.#context, operations.put(key, value, options), { ...options, idempotencyKey });
  }

  sendCopies(calls: readonly Call[], options: CallOptions) {
    return sendCopies(this.#context, calls, options);
  }

  delete(key: KeyInput, options: WriteOptions) {
    checkOptions(options, WRITE_OPTIONS);
    return this.#sender('delete', writeCall(this.#context, operations.delete(key), options), options);
  }

  incr(key: KeyInput, by: number | bigint, options: IncrOptions) {
    checkOptions(options, INCR_OPTIONS);
    return this.#sender('incr', writeCall(this.#context, operations.incr(key, by, options), options), options);
  }

  touch(key: KeyInput, expiry: NewExpiry, options: TouchOptions) {
    checkOptions(options, TOUCH_OPTIONS);
    return this.#sender('touch', writeCall(this.#context, operations.touch(key, expiry), options), options);
  }

  append(log: KeyInput, value: ValueInput, options: AppendOptions) {
    checkOptions(options, APPEND_OPTIONS);
    return this.#sender('append', writeCall(this.#context, operations.append(log, value, options), options), options);
  }

  /** True if concurrent writes of one key with these options go in one request, and each is retried safely. */
  mayShareCommit({ idempotencyKey, timeoutMs = this.#context.timeoutMs }: IdempotentOptions): boolean {
    const hasRandomKey = typeof idempotencyKey !== 'string' && idempotencyKey !== false;
    return this.#context.coalesce && hasRandomKey && timeoutMs >= MIN_TIMEOUT_MS;
  }

  #sender<Op extends keyof OperationResults>(op: Op, call: Call, options: CallOptions) {
    return async (isUnordered = false): Promise<OperationResults[Op]> => {
      const sent = isUnordered ? { ...call, isUnordered } : call;
      try {
        return await this.#context.caller.call(sent, options, (response) => readOperation(op, response));
      } catch (error) {
        if (!NULL_IF_MISSING[op] || !hasCode(error, 'key_not_found')) throw error;
        return null as OperationResults[Op];
      }
    };
  }
}
