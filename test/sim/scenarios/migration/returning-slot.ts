/**
 * Moves a slot away and back before its rows are deleted. The driver's wait for the cleanup is disabled, as it is for a
 * replica that was down, so each replica has to delete the rows when it reaches the first page. Steps are shortened
 * because simulated slots are small.
 */
import { ShardPortAdapter } from '../../../../src/kv/reshard/migration/shard-port-adapter.ts';
import { RowSweeper } from '../../../../src/kv/storage/store/migration/row-sweeper.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { type Spy, spyOn, withSpies } from '../../common/spy.ts';
import { beginMove, prepareMove, untilMoved } from '../helpers/slot-move.ts';
import type { Scenario } from '../scenario.ts';

export const returningSlot: Scenario = {
  randomLabel: 'returning slot',
  probability: 0.15,
  async play(context, random) {
    const move = await prepareMove(context, random, random.int(3, 5), 20);
    if (move === null) return;
    const back = { slot: move.slot, from: move.to, to: move.from };
    await withSpies(async () => {
      if (!(await beginMove(context, move, null))) return;
      await context.until(() => context.cluster.isControllerIdle(), RECOVERY_TIMEOUT_MS);
      await untilMoved(context, (await beginMove(context, back, null)) ? back : move);
    }, [skipCleanupWait(), limitStep(random.int(8, 32))]);
  },
};

const skipCleanupWait = (): Spy =>
  spyOn(ShardPortAdapter.prototype, 'expediteCleanup', () => async () => 'none' as const);

const limitStep = (rows: number): Spy =>
  spyOn(
    RowSweeper.prototype,
    'step',
    (step) =>
      function (this: RowSweeper, limit) {
        return step.call(this, { ...limit, rows });
      },
  );
