/** Background work on expiring keys and idempotency records. */
import { type ExpireCommand, RECORDS_PER_PACK } from '../../storage/store/index.ts';
import type { Throttle } from '../throttle/throttle.ts';
import type { MaintenanceTask } from './shard-maintenance.ts';

/** Small, because other requests wait while a command is applied. */
const RECORDS_PER_COMMAND = 128;
const MAX_RECORDS_PER_BATCH = 16 * RECORDS_PER_COMMAND;
/** Expiry must keep up with writes, each of which can create an expiring key and an idempotency record. */
const RECORDS_PER_WRITE = 2;

/** Rebuilds a replica's idempotency filter. Until the first rebuild has ended, each keyed write costs a lookup. */
export const filterTask = (throttle: Throttle): MaintenanceTask => ({
  runsOnFollowers: true,
  isDue: ({ machine }) => machine.needsFilterRebuild,
  run: ({ machine }) => machine.rebuildFilter(throttle.start('filter')),
});

/** Deletes what has expired. Batches grow with the write rate, so that no backlog builds up. */
export const expiryTask: MaintenanceTask = {
  isDue: (shard) => shard.machine.mayBeDue(shard.nowMs()),
  async run(shard) {
    const { replica, machine } = shard;
    let [lastApplied, lastRevision] = [replica.applied, machine.revision];
    while (shard.isCurrent()) {
      const nowMs = shard.nowMs();
      if (!machine.mayBeDue(nowMs)) return;
      await replica.settled();
      // Estimates the writes since the last batch. Both counts can be too low: an entry can contain many writes, and a
      // write whose condition fails gets no revision.
      const writes = Math.max(replica.applied - lastApplied, machine.revision - lastRevision);
      [lastApplied, lastRevision] = [replica.applied, machine.revision];
      const limit = Math.min(MAX_RECORDS_PER_BATCH, Math.max(RECORDS_PER_COMMAND, RECORDS_PER_WRITE * writes));
      const batch = await machine.nextExpireCommand(nowMs, limit);
      if (batch === null) return;
      const applied = await Promise.all(split(batch).map((command) => shard.propose(command)));
      const size = batch.keys.length + batch.idempotency.length + RECORDS_PER_PACK * (batch.packs?.length ?? 0);
      if (applied.includes(false) || size < limit) return;
    }
  },
};

const chunksOf = <T>(items: readonly T[], size: number): T[][] =>
  Array.from({ length: Math.ceil(items.length / size) }, (_, i) => items.slice(i * size, (i + 1) * size));

function split({ keys, idempotency, packs = [] }: ExpireCommand): ExpireCommand[] {
  const empty: ExpireCommand = { kind: 'expire', keys: [], idempotency: [] };
  return [
    ...chunksOf(keys, RECORDS_PER_COMMAND).map((part) => ({ ...empty, keys: part })),
    ...chunksOf(idempotency, RECORDS_PER_COMMAND).map((part) => ({ ...empty, idempotency: part })),
    ...chunksOf(packs, RECORDS_PER_COMMAND / RECORDS_PER_PACK).map((part) => ({ ...empty, packs: part })),
  ];
}
