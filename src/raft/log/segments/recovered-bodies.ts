/**
 * The bodies of the entries that recovery hands out. While a segment is read they are views of its bytes. What is still live at
 * its end is copied into blocks: a buffer for each record costs more than the record, and one for all would stay in memory until the
 * last entry in it is compacted.
 */
import type { Extent } from './extents.js';

const BLOCK_BYTES = 1024 * 1024;

/** `extents`: all of one segment. Those that are dead have no body any more. */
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
