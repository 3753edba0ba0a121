/** Proposes the deletion of the dirty keys and tombstones that finished moves leave, in small throttled commands. */
import type { MaintenanceTask } from '../../cluster/tasks/shard-maintenance.ts';
import type { Throttle } from '../../cluster/throttle/throttle.ts';

/** Rows per command. Small, because client requests queue behind it. */
const FORGET_ROWS = 256;

export const forgetTask = (throttle: Throttle): MaintenanceTask => ({
  isDue: ({ machine }) => machine.nextForgetCommand(1) !== null,
  async run(shard) {
    const job = throttle.start('forget', { group: shard.id });
    while (shard.isCurrent()) {
      const command = shard.machine.nextForgetCommand(FORGET_ROWS);
      if (command === null || !(await shard.propose(command))) return;
      await job.pace({ rows: command.rows.length, bytes: 0 });
    }
  },
});
