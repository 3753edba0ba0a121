/** Runs independent operations as concurrent calls, which the coalescer joins into requests. */

import { OP_NAMES } from '../../api/data/op-traits.js';
import type { OpName } from '../../api/index.js';
import {
  CALL_OPTIONS,
  checkOptions,
  checkType,
  type Duration,
  type KeyInput,
  keyBytes,
  type ValueInput,
} from '../arguments.js';
import type {
  AppendOptions,
  CallOptions,
  ExpiryOptions,
  IncrOptions,
  OperationResults,
  PutOptions,
  ReadOptions,
  TouchOptions,
  WriteOptions,
} from '../types.js';
import type { KeyCalls } from './key-calls.js';

interface BatchArguments {
  get: ReadOptions;
  put: { readonly value: ValueInput } & PutOptions;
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

function prepare(calls: KeyCalls, operation: BatchOperation): () => Promise<unknown> {
  switch (operation.op) {
    case 'get':
    case 'delete': {
      const { op, key, ...options } = operation;
      return calls[op](key, options);
    }
    case 'put':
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

export async function runBatch(calls: KeyCalls, ops: readonly BatchOperation[], options: CallOptions) {
  checkType('operations', ops, ['Array']);
  checkOptions(options, CALL_OPTIONS);
  const prepared = ops.map((operation) => ({
    send: prepare(calls, { ...options, ...operation }),
    key: keyBytes(operation.key).toString('latin1'),
  }));
  const results: PromiseSettledResult<unknown>[] = [];
  for (let start = 0; start < ops.length; start += WINDOW) {
    const latest = new Map<string, Promise<unknown>>();
    const window = prepared.slice(start, start + WINDOW).map(({ send, key }) => {
      // Waits for the key's previous operation, because a retry could otherwise reorder the two.
      const result = latest.get(key)?.then(send, send) ?? send();
      latest.set(key, result);
      return result;
    });
    results.push(...(await Promise.allSettled(window)));
    options.signal?.throwIfAborted();
  }
  return results;
}
