/** Treats the two kinds of commit alike: a solo commit is a list of one member. */
import { ByteReader } from '../../../../raft/byte-reader.ts';
import type { TxnOp } from '../../../api/data/keys.ts';
import type { Decision, TimeShift, TxnPart } from '../format/txn-types.ts';
import type { Prepared } from '../state/txn-table.ts';
import { decodePart, type Members, readMembers } from './part-codec.ts';

export const NO_SHIFT: TimeShift = { unixOffsetMs: 0, ttlMarginMs: 0 };

/** The operations that one committed transaction runs on a shard. */
export interface Branch {
  readonly ops: readonly TxnOp[];
  readonly revision: number;
}

export function shiftOp<Op extends TxnOp>(op: Op, { unixOffsetMs, ttlMarginMs }: TimeShift): Op {
  if ('expiresAtMs' in op) return { ...op, expiresAtMs: Math.max(1, op.expiresAtMs - unixOffsetMs) };
  return 'ttlMs' in op && op.ttlMs > 0 ? { ...op, ttlMs: op.ttlMs + ttlMarginMs } : op;
}

export function shiftPart(part: TxnPart, shift: TimeShift): TxnPart {
  if (shift.unixOffsetMs === 0 && shift.ttlMarginMs === 0) return part;
  const convert = (op: TxnOp): TxnOp => shiftOp(op, shift);
  return { ...part, success: part.success.map(convert), failure: part.failure.map(convert) };
}

export const membersOf = ({ id, part }: Prepared): Members =>
  id.serial === undefined ? { parts: [decodePart(part)], shift: NO_SHIFT } : readMembers(new ByteReader(part));

/** Returns the branches that a decision has chosen, in the order in which they take effect. */
export function branchesOf(
  { parts, shift }: Members,
  { succeeded, revision }: Pick<Decision, 'succeeded' | 'revision'>,
): Branch[] {
  return (typeof succeeded === 'boolean' ? [succeeded] : succeeded).flatMap((branch, member) => {
    const part = parts[member];
    if (!part || branch === null) return [];
    return { ops: shiftPart(part, shift)[branch ? 'success' : 'failure'], revision: revision + member };
  });
}
