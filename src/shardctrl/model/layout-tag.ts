/** Ties the start of a plan to the layout that an operator has previewed. See docs/design/controller.md. */

import { createHash } from 'node:crypto';
import type { PlanState } from './plan.ts';
import { activeNodes, type ShardMap } from './shard-map.ts';
import type { ShareBy } from './slot-stats.ts';

/** The controller state that decides what a request for a plan means. */
export interface Layout {
  readonly map: ShardMap;
  readonly shareBy: ShareBy;
  readonly latestPlan: Pick<PlanState, 'id' | 'status'> | null;
}

const planPrefix = ({ latestPlan }: Layout): string => `${latestPlan?.id ?? 'p0'}-`;

/**
 * Returns an opaque string that identifies the layout. The state machine compares it, so changing what it covers needs
 * a feature level.
 *
 * It includes the latest plan, so that a repeated request starts nothing even if the first has left the map as it was.
 * It omits the members of shards: the controller moves replicas automatically, for minutes after a node has joined, and
 * no preview would stay valid during that time.
 */
export function layoutTag(layout: Layout): string {
  const { map, shareBy } = layout;
  const shards = map.shards.map(({ id, slots, weight, replicas }) => [id, slots, weight, replicas]);
  const nodes = activeNodes(map).map(({ id }) => id);
  const text = JSON.stringify([map.clusterId, shards, shareBy, nodes.sort()]);
  return planPrefix(layout) + createHash('sha256').update(text).digest('hex').slice(0, 16);
}

/** Returns null if the layout still has the previewed tag, and otherwise an explanation for the operator. */
export function layoutChange(layout: Layout, previewedTag: string): string | null {
  if (layoutTag(layout) === previewedTag) return null;
  const changed = 'the cluster has changed since the preview, so this request started nothing';
  const plan = layout.latestPlan;
  if (plan === null || previewedTag.startsWith(planPrefix(layout))) return `${changed}; preview the plan again`;
  // The sender may be repeating a request whose response was lost, and must not conclude that no plan has started.
  return `${changed}; plan ${plan.id} (${plan.status}) has started since then, so check it before you preview again`;
}
