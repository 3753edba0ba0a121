/**
 * The nemeses `reshard` and `members` on an existing cluster. They make small changes that can be undone exactly: no
 * original shard is ever retired, because it would return under another id.
 */
import { countSlots, firstSlots, formatSlots, intersectSlots } from '../../../shardctrl/index.js';
import { type QuorateClient, QuorateError } from '../../client/index.js';
import type { AdminContext } from '../drivers/admin-context.js';
import { transferLeader } from '../drivers/leader-transfer.js';
import { slotsOfShard } from '../monitor/cluster-monitor.js';
import type { Plans } from '../monitor/plans.js';
import { owns, slotOf } from '../nemeses/aim.js';
import type { ClusterContext } from '../nemeses/nemesis.js';
import { sleep } from '../support/sleep.js';
import { returnSlots } from './undo.js';
import type { UndoLog } from './undo-log.js';

/** The most slots that a move takes from their shard. */
export const MAX_MOVED_SLOTS = 64;
/** A split gives the new shard this much weight for each unit of its source's. */
export const SPLIT_WEIGHT_RATIO = 0.02;
const MIN_WEIGHT = 0.01;
const INTERVAL_MS = { min: 500, max: 3_000 } as const;

export interface ChangeContext extends ClusterContext {
  readonly client: QuorateClient;
  readonly plans: Plans;
  readonly log: UndoLog;
  readonly movingKey: string;
}

async function split({ client, plans, log }: ChangeContext, home: string): Promise<void> {
  const { shards } = await client.admin.map();
  const request = { shards: shards.length + 1, excludeShards: shards.map(({ id }) => id).filter((id) => id !== home) };
  const { new_shards: [added] = [] } = await client.admin.reshard({ ...request, dryRun: true });
  const weight = Math.max(MIN_WEIGHT, shards.find(({ id }) => id === home)!.weight * SPLIT_WEIGHT_RATIO);
  const weighted = { ...request, weights: { [added!.id]: weight } };
  const { moves } = await client.admin.reshard({ ...weighted, dryRun: true });
  if (moves.length !== 1 || 2 * moves[0]!.slot_count >= countSlots(slotsOfShard({ slots: log.changes.slots[home]! })))
    return;
  log.update({ displaced: { slots: moves[0]!.slots, home } });
  await plans.start(`split ${moves[0]!.slot_count} slots off ${home}`, () => client.admin.reshard(weighted));
}

/** Alternates between a split and a move, and undoes each before the next. Runs until aborted. */
export async function reshardAndReturn(context: ChangeContext): Promise<void> {
  const { client, monitor, journal, plans, log, random, signal, movingKey } = context;
  const shards = monitor.shards;
  const home = shards.find((shard) => owns(shard, movingKey))!;
  const others = shards.filter((shard) => shard !== home);
  // The home keeps at least half of its slots.
  const count = Math.min(MAX_MOVED_SLOTS, Math.floor(countSlots(slotsOfShard(home)) / 2));
  const slots = formatSlots(
    firstSlots(intersectSlots(slotsOfShard(home), [[slotOf(movingKey), slotOf(movingKey) + count]]), count),
  );
  for (let round = 0; !signal.aborted; round++) {
    await sleep(random.between(INTERVAL_MS.min, INTERVAL_MS.max), signal);
    if (signal.aborted) return;
    try {
      if (log.changes.displaced !== null) await returnSlots(client, plans, log);
      else if (round % 4 === 0 || others.length === 0 || count === 0) await split(context, home.id);
      else {
        log.update({ displaced: { slots, home: home.id } });
        await plans.move(slots, random.pick(others).id);
      }
      await plans.whenEnded(signal, Number.POSITIVE_INFINITY);
    } catch (error) {
      // A fault can make any request fail, and the next round tries again.
      if (error instanceof QuorateError) journal.noteSilently(`reshard failed: ${error.detail}`);
      else return journal.note(`no further reshards: ${(error as Error).message}`);
    }
  }
}

/** Transfers leaders until aborted. */
export async function transferLeaders(admin: AdminContext, { random, signal }: ClusterContext): Promise<void> {
  for (let round = 1; !signal.aborted; round++) {
    await sleep(random.between(INTERVAL_MS.min, INTERVAL_MS.max), signal);
    if (!signal.aborted) await transferLeader(admin, random.fork(`leader-${round}`));
  }
}
