/** Helpers for the smallest possible plan: moving one slot with a few keys. */

import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { containsSlot, formatSlots, shardName } from '../../../../src/shardctrl/index.ts';
import { submitAdmin, TIMEOUT_MS } from '../../cluster/admin-calls.ts';
import { newestMap } from '../../cluster/newest-map.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import type { ScenarioContext } from '../scenario.ts';
import { healthyShards } from './healthy-shards.ts';
import { SlotWriter } from './slot-writer.ts';

export interface SlotMove {
  readonly slot: number;
  readonly from: number;
  readonly to: number;
}

/** Picks two shards and writes the keys. Returns null if there are too few shards or a write fails. */
export async function prepareMove(
  context: ScenarioContext,
  random: SeededRandom,
  keys: number,
  sizeBytes: number,
): Promise<SlotMove | null> {
  const [from, to] = random.shuffle(healthyShards(context, 2));
  if (from === undefined || to === undefined) return null;
  const writer = SlotWriter.into(context, from.slots, random);
  if (writer === null) return null;
  for (let i = 0; i < keys; i++) if (!(await writer.put(from.leader.node, `moved/${i}`, sizeBytes))) return null;
  return { slot: writer.slot, from: from.id, to: to.id };
}

/** Returns false if the controller rejects the move. */
export function beginMove(
  context: ScenarioContext,
  { slot, to }: SlotMove,
  rateBytes: number | null,
): Promise<boolean> {
  const rate = rateBytes === null ? {} : { max_rate_bytes: rateBytes };
  const request = { slots: formatSlots([[slot, slot]]), to: shardName(to), dry_run: false, max_pause_ms: TIMEOUT_MS };
  return submitAdmin(context, (admin) => [admin.move({ ...request, ...rate }, TIMEOUT_MS)]);
}

/** Waits for the move to finish, or fails the run. */
export async function untilMoved({ cluster, until, fail }: ScenarioContext, { slot, to }: SlotMove): Promise<boolean> {
  const isThere = (): boolean =>
    newestMap(cluster.nodes)!.shards.some(({ id, slots }) => id === to && containsSlot(slots, slot));
  const moved = await until(() => isThere() && cluster.isSettled(), RECOVERY_TIMEOUT_MS);
  if (!moved) fail(`slot ${slot} did not move to ${shardName(to)}: ${cluster.describe()}`);
  return moved;
}
