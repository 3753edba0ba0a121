/**
 * Deletes what moves leave behind, in small throttled commands: obsolete dirty-key and tombstone rows, the data of
 * slots that have moved away, and the data of aborted imports.
 */
import type { Clock } from '../../raft/index.js';
import { eachSlot, type MoveId, type SlotRanges, SlotState, slotsOf } from '../../shardctrl/index.js';
import type { LedShard, MaintenanceTask } from '../replica/shard-maintenance.js';
import { delay } from '../rpc/waiting.js';
import { type ForgetCommand, type KvStateMachine, PURGE_RECORDS, type PurgeCommand } from '../store/index.js';
import type { MigrationThrottle } from './throttle.js';

export function purgeTask(clock: Clock, throttle: MigrationThrottle): MaintenanceTask {
  async function proposeAll(shard: LedShard, next: () => Promise<PurgeCommand | ForgetCommand | null>): Promise<void> {
    const pacer = throttle.createPacer();
    for (;;) {
      await throttle.yieldToCutovers();
      if (!shard.isCurrent()) return;
      const startedMs = clock.monotonicMs();
      const command = await next();
      if (command === null || !(await shard.propose(command))) return;
      const delayMs = pacer.delayAfterPage(0, startedMs, recordCount(command) / PURGE_RECORDS);
      if (delayMs > 0) await delay(clock, delayMs);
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
