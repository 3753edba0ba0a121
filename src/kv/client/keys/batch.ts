/** Runs independent operations as concurrent calls, which the coalescer joins into requests. */

import { OP_NAMES } from '../../api/data/op-traits.ts';
import type { OpName } from '../../api/index.ts';
import {
  CALL_OPTIONS,
  checkOptions,
  checkType,
  type Duration,
  type KeyInput,
  keyBytes,
  type ValueInput,
} from '../arguments.ts';
import type { Call } from '../calls/call.ts';
import { OutcomeUnknown, QuorateError } from '../errors.ts';
import type {
  AppendOptions,
  CallOptions,
  CopyOptions,
  ExpiryOptions,
  IncrOptions,
  IncrResult,
  OperationResults,
  PutOptions,
  ReadOptions,
  TouchOptions,
  WriteOptions,
} from '../types.ts';
import type { KeyCalls } from './key-calls.ts';

interface BatchArguments {
  get: ReadOptions;
  put: { readonly value: ValueInput } & PutOptions & CopyOptions;
  delete: WriteOptions;
  incr: { readonly by?: number | bigint } & IncrOptions;
  touch: { readonly ttl?: Duration | Date | undefined } & Omit<ExpiryOptions, 'ttl'> & TouchOptions;
  append: { readonly value: ValueInput } & AppendOptions;
}

/** The name of a client method, with its arguments and options. */
export type BatchOperation = {
  [Op in OpName]: { readonly op: Op; readonly key: KeyInput } & BatchArguments[Op];
}[OpName];

export type BatchResults<Ops extends readonly BatchOperation[]> = {
  -readonly [Index in keyof Ops]: PromiseSettledResult<OperationResults[Ops[Index]['op']]>;
};

/** Operations in flight at once, so that a large batch does not overload the cluster. */
const WINDOW = 1_000;
/** Equal increments of one key in flight at once. An outage can leave that many with an unknown outcome. */
const MAX_EQUAL_INCREMENTS = 64;

type Settled = PromiseSettledResult<unknown>;

interface Step {
  /** The index in the batch. */
  readonly position: number;
  readonly operation: BatchOperation;
  readonly send: (isUnordered?: boolean) => Promise<unknown>;
}

function prepare(calls: KeyCalls, operation: BatchOperation): Step['send'] {
  switch (operation.op) {
    case 'get':
    case 'delete': {
      const { op, key, ...options } = operation;
      return calls[op](key, options);
    }
    case 'put': {
      const { op, key, value, logStamp: _, ...options } = operation;
      return calls[op](key, value, options);
    }
    case 'append': {
      const { op, key, value, ...options } = operation;
      return calls[op](key, value, options);
    }
    case 'incr': {
      const { op, key, by = 1, ...options } = operation;
      return calls[op](key, by, options);
    }
    case 'touch': {
      const { op, key, ttl, ttlMs, expiresAt, ...options } = operation;
      const isAlone = ttl !== undefined && (ttlMs ?? expiresAt) === undefined;
      return calls[op](key, isAlone ? ttl : ({ ttl, ttlMs, expiresAt } as ExpiryOptions), options);
    }
    default:
      operation satisfies never;
      throw new TypeError(`op: expected ${OP_NAMES}`);
  }
}

/** Compares everything but the keys. */
const isEqual = (a: BatchOperation, b: BatchOperation): boolean =>
  (Object.keys({ ...a, ...b }) as (keyof BatchOperation)[]).every((name) => name === 'key' || a[name] === b[name]);

/** Returns the step at `start` and, if it is an increment, the equal ones that follow it. */
function equalSteps(calls: KeyCalls, steps: readonly Step[], start: number): Step[] {
  const { operation } = steps[start]!;
  const limit = operation.op === 'incr' && calls.mayShareCommit(operation) ? MAX_EQUAL_INCREMENTS : 1;
  const next = steps.slice(start, start + limit);
  const end = next.findIndex((step, i) => i > 0 && !isEqual(operation, step.operation));
  return end < 0 ? next : next.slice(0, end);
}

const settle = ({ send }: Step, isUnordered = false): Promise<Settled> =>
  send(isUnordered).then(
    (value) => ({ status: 'fulfilled', value }),
    (reason: unknown) => ({ status: 'rejected', reason }),
  );

/**
 * Runs equal increments at once, so that they share a commit. They are interchangeable, so it is enough to return the
 * results in an order that sending them one by one could have produced:
 *
 * 1. Those with an unknown outcome, which may take effect at any later time.
 * 2. Those that succeeded, by revision.
 * 3. Those that had no effect. A rejection has no revision to place it by, so they are sent again, one by one.
 */
async function runAtOnce(steps: readonly Step[]): Promise<Settled[]> {
  const unknown: Settled[] = [];
  const succeeded: PromiseFulfilledResult<unknown>[] = [];
  const rejected: Step[] = [];
  for (const [i, result] of (await Promise.all(steps.map((step) => settle(step, true)))).entries()) {
    if (result.status === 'fulfilled') succeeded.push(result);
    else if (result.reason instanceof QuorateError && !(result.reason instanceof OutcomeUnknown))
      rejected.push(steps[i]!);
    else unknown.push(result);
  }
  const revisionOf = ({ value }: PromiseFulfilledResult<unknown>): bigint => BigInt((value as IncrResult).revision);
  const results = [...unknown, ...succeeded.sort((a, b) => Number(revisionOf(a) - revisionOf(b)))];
  for (const step of rejected) results.push(await settle(step));
  return results;
}

/** Runs the steps on one key. Each waits for the previous one, because a retry could otherwise reorder the two. */
async function runInOrder(calls: KeyCalls, steps: readonly Step[], results: Settled[]): Promise<void> {
  for (let at = 0; at < steps.length;) {
    const equal = equalSteps(calls, steps, at);
    for (const result of equal.length > 1 ? await runAtOnce(equal) : [await settle(equal[0]!)])
      results[steps[at++]!.position] = result;
  }
}

export async function runBatch(calls: KeyCalls, ops: readonly BatchOperation[], options: CallOptions) {
  checkType('operations', ops, ['Array']);
  checkOptions(options, CALL_OPTIONS);
  const steps: (Step & { readonly key: string })[] = [];
  const copies = new Map<number, Call>();
  for (const [position, own] of ops.entries()) {
    const operation = { ...options, ...own };
    if (operation.op === 'put' && operation.logStamp !== undefined) {
      const { op: _, key, value, ...rest } = operation;
      copies.set(position, calls.copy(key, value, rest));
    } else {
      steps.push({ position, operation, send: prepare(calls, operation), key: keyBytes(own.key).toString('latin1') });
    }
  }
  const results: Settled[] = Array.from({ length: ops.length });
  for (let start = 0; start < steps.length; start += WINDOW) {
    const byKey = new Map<string, Step[]>();
    for (const step of steps.slice(start, start + WINDOW))
      if (!byKey.get(step.key)?.push(step)) byKey.set(step.key, [step]);
    const run = (own: readonly Step[]): Promise<unknown> =>
      own.length > 1
        ? runInOrder(calls, own, results)
        : settle(own[0]!).then((result) => (results[own[0]!.position] = result));
    await Promise.all(Array.from(byKey.values(), run));
    options.signal?.throwIfAborted();
  }
  if (copies.size === 0) return results;
  const copied = await calls.sendCopies([...copies.values()], options);
  for (const [i, position] of [...copies.keys()].entries()) results[position] = copied[i]!;
  options.signal?.throwIfAborted();
  return results;
}
