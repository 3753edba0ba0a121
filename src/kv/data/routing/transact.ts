/** Sends a transaction to the leader of its anchor key, where it runs (see src/kv/data/txn). */
import type { RequestContext, TxnOutcome, TxnRequest } from '../../api/index.js';
import { keysOf } from '../../storage/store/index.js';
import type { Router } from './router.js';

/** @param nowMs the cluster time, which ranks the transaction among those that wait for the same locks */
export async function transact(
  router: Router,
  txn: TxnRequest,
  context: RequestContext,
  nowMs: number,
): Promise<TxnOutcome> {
  const [anchor] = keysOf(txn);
  if (anchor === undefined) return { kind: 'transacted', succeeded: true, results: [] };
  const part = { ...txn, startedMs: Math.max(0, Math.floor(nowMs)) };
  const isReadOnly = [...txn.success, ...txn.failure].every(({ kind }) => kind === 'get');
  const request = { kind: 'txn', key: anchor.key, idempotency: txn.idempotency, part, isReadOnly } as const;
  return new Promise((resolve) => router.transact(request, context, resolve));
}
