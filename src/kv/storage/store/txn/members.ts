/** Treats the two kinds of commit alike: a solo commit is a list of one member. */

import { ByteReader } from '../../../../raft/byte-reader.ts';
import type { TxnOp } from '../../../api/data/keys.ts';
import { attachment, memoize } from '../../../api/memoize.ts';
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

/** Set by the command that takes the locks, so that only a replica that has restarted since decodes the parts again. */
export const lockedMembers = attachment<Prepared, Members>();

export const membersOf: (prepared: Prepared) => Members = memoize(
  ({ id, part }) =>
    id.serial === undefined ? { parts: [decodePart(part)], shift: NO_SHIFT } : readMembers(new ByteReader(part)),
  lockedMembers,
);

/** Returns the branches that a decision has chosen, in the order in which they take effect. */
export function branchesOf(
  { parts, shift }: Members,
  { succeeded, revision }: Pick<Decision, 'succeeded' | 'revision'>,
): Branch[] {
  const branches: Branch[] = [];
  for (const [member, branch] of (typeof succeeded === 'boolean' ? [succeeded] : succeeded).entries()) {
    const part = branch !== null && parts[member];
    if (part)
      branches.push({ ops: shiftPart(part, shift)[branch ? 'success' : 'failure'], revision: revision + member });
  }
  return branches;
}
