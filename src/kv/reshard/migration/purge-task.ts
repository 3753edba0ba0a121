/**
 * Proposes the deletion of what moves leave in the replicated state, in small throttled commands: obsolete dirty keys
 * and tombstones and, at feature level 0, the records of slots that have moved away and of aborted imports.
 */
import { eachSlot, type MoveId, type SlotRanges, SlotState, slotsOf } from '../../../shardctrl/index.js';
import type { LedShard, MaintenanceTask } from '../../cluster/replica/shard-maintenance.js';
import type { Throttle } from '../../cluster/throttle/throttle.js';
import type { ForgetCommand, KvStateMachine, PurgeCommand } from '../../storage/store/index.js';

/** Records per command. Small, because client requests queue behind it. */
const PURGE_RECORDS = 256;

export function purgeTask(throttle: Throttle): MaintenanceTask {
  async function proposeAll(shard: LedShard, next: () => Promise<PurgeCommand | ForgetCommand | null>): Promise<void> {
    // Like a page, each command is logged and applied by every replica, and a plan waits for it.
    const job = throttle.start('copy');
    while (shard.isCurrent()) {
      const command = await next();
      if (command === null || !(await shard.propose(command))) return;
      await job.pace({ rows: recordCount(command), bytes: 0 });
    }
  }

  return {
    isDue: ({ machine }) =>
      machine.countIn(SlotState.Purging) > 0 || machine.slotsWithLeftovers().length > 0 || hasObsoleteRows(machine),
    async run(shard) {
      const { replica, machine } = shard;
      if (hasObsoleteRows(machine)) await proposeAll(shard, async () => machine.nextForgetCommand(PURGE_RECORDS));
      for (const [move, slots] of purgeableSlots(machine)) {
        const scan = machine.scanForPurge(move, slotsOf(slots));
        await replica.settled();
        await proposeAll(shard, () => scan.next(PURGE_RECORDS));
      }
    },
  };
}

const hasObsoleteRows = (machine: KvStateMachine): boolean => machine.nextForgetCommand(1) !== null;

const recordCount = (command: PurgeCommand | ForgetCommand): number =>
  command.kind === 'forget'
    ? command.rows.length
    : command.parts.reduce((sum, { keys, idempotency }) => sum + keys.length + idempotency.length, 0);

/** Groups the slots to purge by the move id that fences their purge. */
function purgeableSlots(machine: KvStateMachine): Map<MoveId, number[]> {
  const byMove = new Map<MoveId, number[]>();
  const add = (slots: SlotRanges, moveOf: (slot: number) => MoveId): void => {
    for (const slot of eachSlot(slots)) {
      const move = moveOf(slot);
      const group = byMove.get(move);
      if (group === undefined) byMove.set(move, [slot]);
      else group.push(slot);
    }
  };
  add(machine.slotsInState(SlotState.Purging), (slot) => machine.moveOf(slot));
  add(machine.slotsWithLeftovers(), (slot) => machine.highestMoveOf(slot));
  return byMove;
}
