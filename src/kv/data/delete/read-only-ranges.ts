/**
 * Refuses the deletion of a range that overlaps a read-only prefix, before any key is gone. The shards protect each key
 * by itself, but the keys beside the prefix would be deleted.
 */
import { NO_READ_ONLY, type ReadOnlyList } from '../../../shardctrl/index.ts';
import { boundedRange } from '../../api/data/key-range.ts';
import { isMirrorKey, readOnlyError } from '../../api/data/mirror-keys.ts';
import type { ApiError, KeyRange } from '../../api/index.ts';
import type { Components } from '../../cluster/components.ts';

const UNCONFIRMED: ApiError = {
  code: 'unavailable',
  detail: 'the range may be read-only for a mirror, and the controller did not respond in time',
};

function overlaps(range: KeyRange, prefix: Buffer): boolean {
  const { start, end } = boundedRange({ prefix, start: range.start, end: range.end ?? undefined });
  return end === null || (start.compare(end) < 0 && !(isMirrorKey(start) && isMirrorKey(end)));
}

const overlapsAny = (ranges: readonly KeyRange[], { prefixes }: ReadOnlyList): boolean =>
  prefixes.some(({ hex }) => ranges.some((range) => overlaps(range, Buffer.from(hex, 'hex'))));

/** Resolves to null if clients may delete the ranges, as far as this node's map shows. */
export async function checkDeletable(
  { maps, controller }: Components<'maps' | 'controller'>,
  ranges: readonly KeyRange[],
  timeoutMs: number,
): Promise<ApiError | null> {
  if (!overlapsAny(ranges, maps.readOnly)) return null;
  // This node may have missed a promotion.
  const latest = await controller.map(null, timeoutMs);
  if (latest === null || latest === 'missing') return UNCONFIRMED;
  return overlapsAny(ranges, latest.map.readOnly ?? NO_READ_ONLY) ? readOnlyError('a part of the range') : null;
}
