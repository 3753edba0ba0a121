/** Identifies read-only transactions, which need no log entry. */
import type { TxnRequest } from './keys.js';

/** True if neither branch writes. Such a transaction is a snapshot read, and its idempotency key is ignored. */
export const isReadOnly = ({ success, failure }: TxnRequest): boolean =>
  success.every(({ kind }) => kind === 'get') && failure.every(({ kind }) => kind === 'get');
