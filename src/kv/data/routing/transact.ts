/** Sends a transaction that can write to the leader of its anchor key, where it runs (see src/kv/data/txn). */
import type { RequestContext, TxnOutcome, TxnRequest } from '../../api/index.ts';
import { keysOf } from '../../storage/store/index.ts';
import type { Router } from './router.ts';

/** @param nowMs the cluster time, which ranks the transaction among those that wait for the same locks */
export async function transact(
  router: Router,
  txn: TxnRequest,
  context: RequestContext,
  nowMs: number,
): Promise<TxnOutcome> {
  const [anchor] = keysOf(txn);
  if (anchor === undefined) throw new Error('invariant: a transaction that writes has no keys');
  const part = { ...txn, startedMs: Math.max(0, Math.floor(nowMs)) };
  const request = { kind: 'txn', key: anchor.key, idempotency: txn.idempotency, part } as const;
  return new Promise((resolve) => router.transact(request, context, resolve));
}
