/**
 * Keeps short pipelines out of two-phase commits. Steps that share such a commit lock their keys on all their shards. If
 * its home shard is lost at that moment, the keys on healthy shards stay locked too. See docs/design/redis.md.
 *
 * A segment is a sequence of steps that needs no two-phase commit, because it only reads or uses only one shard.
 */
import type { KvService } from '../../../api/index.js';
import { toBuffer } from '../protocol/reply.js';
import { hasFailed, type Step } from './step.js';

/** A two-phase commit waits for this many log entries in turn, so as many segments in turn take about as long. */
const MAX_SEGMENTS = 3;

/** Returns the steps to submit together: the first segment if there are few segments, and otherwise all steps. */
export function firstSegmentOrAll(steps: readonly Step[], kv: Pick<KvService, 'shardOf'>): readonly Step[] {
  if (steps.length === 1 || steps.every(({ isReadOnly }) => isReadOnly)) return steps;
  const starts = [0];
  let segment = { shards: new Set<number | null>(), writes: false };
  for (const [i, step] of steps.entries()) {
    if (hasFailed(step) || step.names.length === 0) continue;
    const shards = new Set(step.names.map((name) => kv.shardOf(toBuffer(name))));
    // This step needs a two-phase commit in any case.
    if (!step.isReadOnly && shards.size > 1) return steps;
    for (const shard of shards) segment.shards.add(shard);
    segment.writes ||= !step.isReadOnly;
    if (!segment.writes || segment.shards.size === 1) continue;
    if (starts.length === MAX_SEGMENTS) return steps;
    starts.push(i);
    segment = { shards, writes: !step.isReadOnly };
  }
  return steps.slice(0, starts[1]);
}
