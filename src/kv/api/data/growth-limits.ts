/** The limits that a write carries while its quota or its disk is full, and the errors for exceeding them. */
import { asBuffer } from '../../../raft/byte-reader.ts';
import type { ApiError } from '../result.ts';
import { quotedKey } from '../text/key-json.ts';
import type { GrowthLimit, TxnOp } from './keys.ts';
import { entryKey } from './log-keys.ts';

/** Lets a write pass a full disk, on the condition that it leaves less data than it has found. */
export const MUST_FREE: GrowthLimit = { prefixBytes: 0, roomBytes: -1 };

export const FULL_DISK_REMEDY = "delete keys or add disk space; 'quorate du' shows the largest prefixes";

export const limitsOf = (op: TxnOp): readonly GrowthLimit[] | undefined => (op.kind === 'get' ? undefined : op.limits);

export const mustFree = (limits: readonly GrowthLimit[] | undefined): boolean =>
  limits?.some(({ roomBytes }) => roomBytes < 0) === true;

/** Returns the key that determines the quotas of a write. An append stores its value under the name of its log. */
export const chargedKeyOf = (op: TxnOp): Buffer => (op.kind === 'append' ? entryKey(op.key, 1n) : asBuffer(op.key));

/** Returns the error for the first limit that the writes exceed together, or null. Each comes with the bytes that it adds. */
export function exceededLimit(
  writes: readonly (readonly [op: TxnOp, grownBytes: number])[],
): Pick<ApiError, 'code' | 'detail' | 'reason'> | null {
  const sums = new Map<string, { readonly prefix: Buffer; readonly roomBytes: number; bytes: number }>();
  for (const [op, grownBytes] of writes) {
    for (const { prefixBytes, roomBytes } of limitsOf(op) ?? []) {
      const prefix = chargedKeyOf(op).subarray(0, prefixBytes);
      sums.getOrInsert(`${roomBytes} ${prefix.toString('latin1')}`, { prefix, roomBytes, bytes: 0 }).bytes +=
        grownBytes;
    }
  }
  const exceeded = sums.values().find(({ bytes, roomBytes }) => bytes > roomBytes);
  if (exceeded === undefined) return null;
  if (exceeded.roomBytes >= 0)
    return { code: 'quota_exceeded', detail: `the write would exceed the quota of ${quotedKey(exceeded.prefix)}` };
  const detail = `a shard is out of disk space, and the write frees none: ${FULL_DISK_REMEDY}`;
  return { code: 'unavailable', detail, reason: 'disk_full' };
}
