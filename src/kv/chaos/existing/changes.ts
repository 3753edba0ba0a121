/**
 * The nemeses `reshard` and `members` on an existing cluster. They make small changes that can be undone exactly: no
 * original shard is ever retired, because it would return under another id.
 */
import { countSlots, formatSlots, intersectSlots } from '../../../shardctrl/index.ts';
import { type QuorateClient, QuorateError } from '../../client/index.ts';
import type { AdminContext } from '../drivers/admin-context.ts';
import { transferLeader } from '../drivers/leader-transfer.ts';
import { slotsOfShard } from '../monitor/cluster-monitor.ts';
import type { Plans } from '../monitor/plans.ts';
import { slotOf } from '../nemeses/aim.ts';
import type { ClusterContext } from '../nemeses/nemesis.ts';
import { sleep } from '../support/sleep.ts';
import { returnSlots } from './undo.ts';
import type { UndoLog } from './undo-log.ts';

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
  const source = shards.find(({ id }) => id === home)!;
  const weighted = { ...request, weights: { [added!.id]: Math.max(MIN_WEIGHT, source.weight * SPLIT_WEIGHT_RATIO) } };
  const { moves } = await client.admin.reshard({ ...weighted, dryRun: true });
  // The merge that undoes the split retires the smaller shard, which must be the new one.
  if (moves.length !== 1 || 2 * moves[0]!.slot_count >= countSlots(slotsOfShard(source))) return;
  log.update({ shards: shards.map(({ id }) => id), displaced: { slots: moves[0]!.slots, home, to: null } });
  await plans.start(`split ${moves[0]!.slot_count} slots off ${home}`, () => client.admin.reshard(weighted));
}

/** Returns false if no move is possible now, for example because there is no other shard. */
async function move({ client, plans, log, random, movingKey }: ChangeContext, home: string): Promise<boolean> {
  const { shards } = await client.admin.map();
  const owned = slotsOfShard(shards.find(({ id }) => id === home)!);
  const count = Math.min(MAX_MOVED_SLOTS, Math.floor(countSlots(owned) / 2));
  if (shards.length === 1 || count === 0) return false;
  const slots = formatSlots(intersectSlots(owned, [[slotOf(movingKey), slotOf(movingKey) + count - 1]]));
  const to = random.pick(shards.filter(({ id }) => id !== home)).id;
  // The map may be outdated, and the slots would then be returned to the wrong shard. A dry run asks the controller.
  const { moves } = await client.admin.move({ slots, to, dryRun: true });
  if (moves.length !== 1 || moves[0]!.from !== home || moves[0]!.slots !== slots) return false;
  log.update({ displaced: { slots, home, to } });
  await plans.move(slots, to);
  return true;
}

/** Alternates between a split and a move, and undoes each before the next. Runs until aborted. */
export async function reshardAndReturn(context: ChangeContext): Promise<void> {
  const { client, journal, plans, log, random, signal, movingKey } = context;
  for (let changes = 0; !signal.aborted;) {
    await sleep(random.between(INTERVAL_MS.min, INTERVAL_MS.max), signal);
    if (signal.aborted) return;
    try {
      if (log.changes.displaced !== null) await returnSlots(client, plans, log);
      else {
        const { shard: home } = await client.admin.locate(movingKey);
        if (changes++ % 2 === 0 || !(await move(context, home))) await split(context, home);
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
