/**
 * What code outside a command's definition needs to know about each operation on a key. Every table and switch names
 * all operations and has no default, so that a new one does not compile until each question has been answered for it.
 */

import type { ApiError } from '../result.ts';
import type { OpName, TxnOp, WriteResult } from './keys.ts';

/** The HTTP method of an operation that is sent alone. A POST names the operation in the query parameter `op`. */
export const OP_METHODS = {
  get: 'GET',
  put: 'PUT',
  delete: 'DELETE',
  incr: 'POST',
  touch: 'POST',
  append: 'POST',
} as const satisfies Record<OpName, string>;

/** For error messages: "get, put, … or append". */
export const OP_NAMES = Object.keys(OP_METHODS)
  .join(', ')
  .replace(/, (\w+)$/, ' or $1');

interface OpTraits {
  /** The access to the key that the caller needs. */
  readonly access: 'read' | 'readwrite' | 'append';
  /** The result depends on the stored value. Otherwise, a shared commit may evaluate it on a record without a value. */
  readonly readsValue: boolean;
  /** The key becomes a member of the lease that the operation's `lease` field names. */
  readonly joinsLease: boolean;
  /** The key is a lock, whose queue the operation uses too. An `isLock` field of the operation takes precedence. */
  readonly isLock: boolean;
}

export const OP_TRAITS: Record<TxnOp['kind'], OpTraits> = {
  get: { access: 'read', readsValue: true, joinsLease: false, isLock: false },
  put: { access: 'readwrite', readsValue: false, joinsLease: true, isLock: false },
  delete: { access: 'readwrite', readsValue: false, joinsLease: false, isLock: false },
  incr: { access: 'readwrite', readsValue: true, joinsLease: false, isLock: false },
  touch: { access: 'readwrite', readsValue: false, joinsLease: false, isLock: false },
  append: { access: 'append', readsValue: true, joinsLease: false, isLock: false },
  copy: { access: 'readwrite', readsValue: false, joinsLease: false, isLock: false },
  splice: { access: 'readwrite', readsValue: true, joinsLease: false, isLock: false },
  attach: { access: 'readwrite', readsValue: true, joinsLease: false, isLock: false },
  acquire: { access: 'readwrite', readsValue: true, joinsLease: true, isLock: true },
  withdraw: { access: 'readwrite', readsValue: true, joinsLease: false, isLock: true },
  release_key: { access: 'readwrite', readsValue: true, joinsLease: false, isLock: false },
};

/** Returns the size of the value that an operation carries, for the limits on memory and on shared commits. */
export function valueBytesOf(op: TxnOp): number {
  switch (op.kind) {
    case 'put':
    case 'append':
    case 'copy':
      return op.value.length;
    case 'splice':
      return op.middle.length;
    case 'get':
    case 'delete':
    case 'incr':
    case 'touch':
    case 'attach':
    case 'acquire':
    case 'withdraw':
    case 'release_key':
      return 0;
  }
}

/** The result of a write that is invalid for its key. It is not recorded for retries, and fails a whole transaction. */
export type Refusal = Extract<WriteResult, { kind: 'refused' | 'not_a_number' }>;

const REFUSAL_KINDS: Record<Refusal['kind'], true> = { refused: true, not_a_number: true };

export const isRefusal = (result: { readonly kind: string }): result is Refusal =>
  Object.hasOwn(REFUSAL_KINDS, result.kind);

export function refusalError(refusal: Refusal, shard: string): ApiError {
  switch (refusal.kind) {
    case 'refused':
      return { ...refusal.error, shard };
    case 'not_a_number':
      return { code: refusal.kind, detail: 'the value is not a decimal 64-bit integer, or would overflow', shard };
  }
}
