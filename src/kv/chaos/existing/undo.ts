/** Undoes what a run has changed in an existing cluster. Every step reads the current state first, so it can be repeated. */
import { countSlots, equalSlots, formatSlots, NO_SLOTS, subtractSlots } from '../../../shardctrl/index.js';
import type { QuorateClient } from '../../client/index.js';
import { slotsOfShard } from '../monitor/cluster-monitor.js';
import { isOver, type Plans } from '../monitor/plans.js';
import { sleep } from '../support/sleep.js';
import type { UndoLog } from './undo-log.js';

const MAX_PLANS = 5;
/** Gives a write that was still in flight the time to arrive, so that the next deletion finds its key. */
const QUIET_MS = 1_000;
const NEVER = new AbortController().signal;

/**
 * Returns the displaced slots to their shard, and retires a shard that the run has split off.
 * @throws if someone else has changed the shard map meanwhile, because undoing that could move any amount of data
 */
export async function returnSlots(client: QuorateClient, plans: Plans, log: UndoLog): Promise<void> {
  const { displaced, slots: original } = log.changes;
  if (displaced === null) return;
  const [moved, { home }] = [slotsOfShard(displaced), displaced];
  for (let attempt = 0; attempt <= MAX_PLANS; attempt++) {
    await plans.finish(NEVER);
    const latest = await client.admin.planStatus();
    if (latest !== null && !isOver(latest))
      throw new Error(`plan ${latest.id} has not ended; see 'quorate reshard status'`);
    // A node that lags could show the map from before the plan, with the slots still at home.
    const receipts = latest === null ? [] : await client.admin.planReceipts(latest.id);
    const waitEpoch = receipts.reduce((max, { epoch }) => Math.max(max, epoch), 1);
    const { shards, epoch } = await client.admin.map({ waitEpoch });
    if (epoch < waitEpoch) continue;
    const originalOf = (id: string) => (original[id] === undefined ? NO_SLOTS : slotsOfShard({ slots: original[id] }));
    const isOtherwiseUnchanged = shards.every((shard) =>
      equalSlots(subtractSlots(slotsOfShard(shard), moved), subtractSlots(originalOf(shard.id), moved)),
    );
    if (!isOtherwiseUnchanged || !shards.some(({ id }) => id === home))
      throw new Error(
        `the cluster was resharded by someone else, so slots ${displaced.slots} were not returned to ${home}`,
      );
    const added = shards.find(({ id }) => original[id] === undefined);
    const away = subtractSlots(moved, slotsOfShard(shards.find(({ id }) => id === home)!));
    if (added !== undefined) {
      // Of the two shards that take part, a merge retires the smaller one.
      const excludeShards = shards.map(({ id }) => id).filter((id) => id !== home && id !== added.id);
      const merge = { shards: shards.length - 1, excludeShards };
      const { retired_shards: retired } = await client.admin.reshard({ ...merge, dryRun: true });
      // Otherwise, the map is from just before the shard was retired.
      if (retired?.join() !== added.id) await sleep(QUIET_MS);
      else await plans.start(`merge ${added.id} back into ${home}`, () => client.admin.reshard(merge));
    } else if (countSlots(away) > 0) await plans.move(formatSlots(away), home);
    else return log.update({ displaced: null });
  }
  throw new Error(`slots ${displaced.slots} could not be returned to ${home}`);
}

async function returnLeaders(client: QuorateClient, log: UndoLog): Promise<void> {
  for (const [shard, leader] of Object.entries(log.changes.leaders)) {
    const members = (await client.admin.map()).shards.find(({ id }) => id === shard)?.members ?? [];
    if (members.indexOf(leader) > 0) await client.admin.transferLeader(shard, leader);
  }
  log.update({ leaders: {} });
}

async function deleteKeys(client: QuorateClient, prefix: string): Promise<void> {
  await client.deletePrefix(prefix);
  do await sleep(QUIET_MS);
  while ((await client.deletePrefix(prefix)) > 0);
}

/** Tries every step, and returns why some have failed. Removes the log if nothing is left to do. */
export async function undoAll(client: QuorateClient, plans: Plans, log: UndoLog): Promise<string[]> {
  const { prefix } = log.changes;
  const steps = {
    [`delete the keys with the prefix ${prefix}`]: () => deleteKeys(client, prefix),
    'return the slots': () => returnSlots(client, plans, log),
    'return the leaders': () => returnLeaders(client, log),
  };
  const failures: string[] = [];
  for (const [what, step] of Object.entries(steps))
    await step().catch((error: Error) => failures.push(`could not ${what}: ${error.message}`));
  if (failures.length === 0) log.remove();
  return failures;
}
