/** Helpers for the smallest possible plan: moving one slot with a few keys. */
import { containsSlot, formatSlots, shardName } from '../../../../src/shardctrl/index.js';
import type { SimRandom } from '../../../support/random.js';
import { ask, TIMEOUT_MS } from '../../cluster/admin-calls.js';
import { newestMap } from '../../cluster/newest-map.js';
import { CALM_LIMIT_MS } from '../../cluster/run-context.js';
import type { Stage } from '../scenario.js';
import { wholeShards } from './healthy-shards.js';
import { SlotWriter } from './slot-writer.js';

export interface SlotMove {
  readonly slot: number;
  readonly from: number;
  readonly to: number;
}

/** Picks two shards and writes the keys. Returns null if there are too few shards or a write fails. */
export async function prepareMove(
  stage: Stage,
  random: SimRandom,
  keys: number,
  sizeBytes: number,
): Promise<SlotMove | null> {
  const [from, to] = random.shuffle(wholeShards(stage, 2));
  if (from === undefined || to === undefined) return null;
  const writer = SlotWriter.into(stage, from.slots, random);
  if (writer === null) return null;
  for (let i = 0; i < keys; i++) if (!(await writer.put(from.leader.node, `moved/${i}`, sizeBytes))) return null;
  return { slot: writer.slot, from: from.id, to: to.id };
}

/** Returns false if the controller rejects the move. */
export function beginMove(stage: Stage, { slot, to }: SlotMove, rateBytes: number | null): Promise<boolean> {
  const rate = rateBytes === null ? {} : { max_rate_bytes: rateBytes };
  const order = { slots: formatSlots([[slot, slot]]), to: shardName(to), dry_run: false, max_pause_ms: TIMEOUT_MS };
  return ask(stage, (admin) => [admin.move({ ...order, ...rate }, TIMEOUT_MS)]);
}

/** Waits for the move to finish, or fails the run. */
export async function untilMoved({ cluster, until, fail }: Stage, { slot, to }: SlotMove): Promise<boolean> {
  const isThere = (): boolean =>
    newestMap(cluster.nodes)!.shards.some(({ id, slots }) => id === to && containsSlot(slots, slot));
  const moved = await until(() => isThere() && cluster.inOrder(), CALM_LIMIT_MS);
  if (!moved) fail(`slot ${slot} did not move to ${shardName(to)}: ${cluster.describe()}`);
  return moved;
}
