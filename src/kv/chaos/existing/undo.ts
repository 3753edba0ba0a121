/** Undoes what a run has changed in an existing cluster. Every step reads the current state first, so it can be repeated. */
import { countSlots, formatSlots, includesSlots, intersectSlots } from '../../../shardctrl/index.ts';
import { hasCode } from '../../client/errors.ts';
import type { MapView, QuorateClient } from '../../client/index.ts';
import { slotsOfShard } from '../monitor/cluster-monitor.ts';
import { isOver, type Plans } from '../monitor/plans.ts';
import { sleep } from '../support/sleep.ts';
import type { UndoLog } from './undo-log.ts';

const MAX_PLANS = 5;
/** Gives a write that was still in flight the time to arrive, so that the next deletion finds its key. */
const QUIET_MS = 1_000;
/** A broken lock passes to its next waiter, whose lease must be revoked too. */
const MAX_HANDOVERS = 100;
const NEVER = new AbortController().signal;

/** Returns the current shards once no plan is running, or null if the node that was asked lags behind the last plan. */
async function settledShards(client: QuorateClient, plans: Plans): Promise<MapView['shards'] | null> {
  await plans.finish(NEVER);
  const latest = await client.admin.planStatus();
  if (latest !== null && !isOver(latest))
    throw new Error(`plan ${latest.id} has not ended; see 'quorate reshard status'`);
  const receipts = latest === null ? [] : await client.admin.planReceipts(latest.id);
  const waitEpoch = receipts.reduce((max, { epoch }) => Math.max(max, epoch), 1);
  const { shards, epoch } = await client.admin.map({ waitEpoch });
  return epoch < waitEpoch ? null : shards;
}

/**
 * Returns the displaced slots to their shard, and retires a shard that the run has split off. It touches no other slot,
 * and leaves those alone that someone else has moved on.
 * @throws if someone else has changed the number of shards or used the new one, since the operator may now rely on it
 */
export async function returnSlots(client: QuorateClient, plans: Plans, log: UndoLog): Promise<void> {
  const { displaced, shards: original } = log.changes;
  if (displaced === null) return;
  const [moved, { home, to }] = [slotsOfShard(displaced), displaced];
  for (let attempt = 0; attempt <= MAX_PLANS; attempt++) {
    const shards = await settledShards(client, plans);
    if (shards === null) continue;
    const hasHome = shards.some(({ id }) => id === home);
    const added = shards.filter(({ id }) => !original.includes(id));
    const away = intersectSlots(moved, slotsOfShard(shards.find(({ id }) => id === to) ?? { slots: '' }));
    if (to === null && added.length > 0) {
      const [{ id, slots }] = added as [MapView['shards'][number]];
      if (
        !hasHome ||
        shards.length !== original.length + 1 ||
        added.length > 1 ||
        !includesSlots(moved, slotsOfShard({ slots }))
      )
        throw new Error(
          `the cluster was resharded by someone else, so the small shard that the run split off ${home}, probably ${id}, was kept; ` +
            `'quorate reshard --shards ${shards.length - 1} --dry-run' shows how to retire it. Then delete cleanup.json`,
        );
      // Of the two shards that take part, a merge retires the smaller one.
      const merge = { shards: shards.length - 1, excludeShards: original.filter((each) => each !== home) };
      const { retired_shards: retired } = await client.admin.reshard({ ...merge, dryRun: true });
      // Otherwise, the map is from just before the shard was retired.
      if (retired?.join() !== id) await sleep(QUIET_MS);
      else await plans.start(`merge ${id} back into ${home}`, () => client.admin.reshard(merge));
    } else if (hasHome && countSlots(away) > 0) await plans.move(formatSlots(away), home);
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

/**
 * Like `deletePrefix`, but also breaks the locks that the run has left, by revoking their leases. The counters of logs
 * remain, because nothing deletes them.
 */
async function deleteWithLocks(client: QuorateClient, prefix: string): Promise<number> {
  let deleted = 0;
  for (let round = 0; ; round++) {
    const earlier = deleted;
    const onProgress = (count: number): void => {
      deleted = earlier + count;
    };
    try {
      return earlier + (await client.deletePrefix(prefix, { onProgress }));
    } catch (error) {
      if (hasCode(error, 'log_protected')) return deleted;
      if (!hasCode(error, 'lock_held') || round === MAX_HANDOVERS) throw error;
    }
    for await (const { lease } of client.list({ prefix, atomic: false })) if (lease) await client.revokeLease(lease);
  }
}

async function deleteKeys(client: QuorateClient, prefix: string): Promise<void> {
  await deleteWithLocks(client, prefix);
  do await sleep(QUIET_MS);
  while ((await deleteWithLocks(client, prefix)) > 0);
}

/** Tries every step, and returns why some have failed. Marks the log as done if nothing is left to do. */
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
  if (failures.length === 0) log.markDone();
  return failures;
}
