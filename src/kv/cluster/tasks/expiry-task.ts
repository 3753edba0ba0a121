/** Background work on expiring keys and idempotency records. */
import type { ExpireCommand } from '../../storage/store/index.ts';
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
      if (applied.includes(false) || batch.keys.length + batch.idempotency.length < limit) return;
    }
  },
};

function split({ keys, idempotency }: ExpireCommand): ExpireCommand[] {
  const commands: ExpireCommand[] = [];
  for (let i = 0; i < keys.length; i += RECORDS_PER_COMMAND) {
    commands.push({ kind: 'expire', keys: keys.slice(i, i + RECORDS_PER_COMMAND), idempotency: [] });
  }
  for (let i = 0; i < idempotency.length; i += RECORDS_PER_COMMAND) {
    commands.push({ kind: 'expire', keys: [], idempotency: idempotency.slice(i, i + RECORDS_PER_COMMAND) });
  }
  return commands;
}
