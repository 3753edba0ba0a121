/**
 * Keeps short pipelines out of two-phase commits. The steps (commands, scripts or MULTI blocks) of a pipeline normally
 * share one commit. If they write and use several shards, that is a two-phase commit, which locks keys on all of those
 * shards. Should the coordinating shard be lost at that moment, the keys on the healthy shards would stay locked too.
 *
 * A short pipeline therefore runs as *segments*, one after another. A segment is a sequence of steps that needs no
 * two-phase commit, because it only reads or uses only one shard. See docs/design/redis.md.
 */
import type { KvService } from '../../api/index.ts';
import { toBuffer } from '../protocol/reply.ts';
import { hasFailed, type Step } from './step.ts';

/** Each segment costs a round trip. Between distant nodes, more segments would be slower than a two-phase commit. */
const MAX_SEGMENTS = 3;
const MAX_WRITING_SEGMENTS = 2;

interface Segment {
  /** The index of its first step. */
  readonly start: number;
  readonly shards: ReadonlySet<number | null>;
  readonly writes: boolean;
}

/**
 * Returns the steps to submit together. If the steps form a few segments, that is the first segment, and `isSegmented`
 * is set on all steps. If they form too many segments, or one step needs a two-phase commit anyway, it is all steps.
 */
export function firstSegmentOrAll(steps: readonly Step[], kv: Pick<KvService, 'shardOf'>): readonly Step[] {
  if (steps.length === 1 || steps.every(({ isReadOnly }) => isReadOnly)) return steps;
  const segments: Segment[] = [{ start: 0, shards: new Set(), writes: false }];
  for (const [start, step] of steps.entries()) {
    if (hasFailed(step) || step.names.length === 0) continue;
    const shards = new Set(step.names.map((name) => kv.shardOf(toBuffer(name))));
    const alone = { start, shards, writes: !step.isReadOnly };
    if (needsTwoPhases(alone)) return steps;
    const last = segments.pop()!;
    const joined = { ...last, shards: new Set([...last.shards, ...shards]), writes: last.writes || alone.writes };
    segments.push(...(needsTwoPhases(joined) ? [last, alone] : [joined]));
    if (segments.length > MAX_SEGMENTS) return steps;
  }
  if (segments.length === 1 || segments.filter(({ writes }) => writes).length > MAX_WRITING_SEGMENTS) return steps;
  for (const step of steps) step.isSegmented = true;
  return steps.slice(0, segments[1]!.start);
}

const needsTwoPhases = ({ shards, writes }: Segment): boolean => writes && shards.size > 1;
