/**
 * Copies recovered entries out of a segment's buffer into 1 MiB blocks. A buffer per record would cost more than the
 * record, and one buffer for all would stay in memory until its last entry is compacted.
 */
import type { Extent } from './extents.ts';

const BLOCK_BYTES = 1024 * 1024;

/** `extents` must belong to one segment. Dead extents have no body and are skipped. */
export function copyBodies(extents: readonly Extent[]): void {
  let left = 0;
  for (const { body } of extents) left += body?.length ?? 0;
  let block = Buffer.alloc(0);
  let used = 0;
  for (const extent of extents) {
    const { body } = extent;
    if (body === null) continue;
    if (used + body.length > block.length) {
      block = Buffer.allocUnsafeSlow(Math.max(body.length, Math.min(left, BLOCK_BYTES)));
      used = 0;
    }
    body.copy(block, used);
    extent.body = block.subarray(used, used + body.length);
    used += body.length;
    left -= body.length;
  }
}
