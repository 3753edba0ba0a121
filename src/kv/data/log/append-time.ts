/**
 * Gives appends their time on the node that receives them. The time is part of the command, so an entry is the same
 * whenever and wherever the command is applied, and commands from below feature level 6 are replayed as they were.
 */
import { LEVEL_6 } from '../../../shardctrl/index.ts';
import type { TxnOp, TxnRequest } from '../../api/index.ts';
import type { Components } from '../../cluster/components.ts';
import { appendsOf } from '../../storage/store/index.ts';

type Options = Components<'maps' | 'clusterClock'>;

export function withAppendTime<Op extends TxnOp>({ maps, clusterClock }: Options, op: Op, timeMs?: number): Op {
  return op.kind === 'append' && maps.level >= LEVEL_6 ? { ...op, timeMs: timeMs ?? clusterClock.unixMs() } : op;
}

/** All appends of a transaction get the same time. */
export function withAppendTimes(options: Options, txn: TxnRequest): TxnRequest {
  if (appendsOf(txn).length === 0) return txn;
  const timeMs = options.clusterClock.unixMs();
  const timed = (op: TxnOp): TxnOp => withAppendTime(options, op, timeMs);
  return { ...txn, success: txn.success.map(timed), failure: txn.failure.map(timed) };
}
