/**
 * Purges a moved slot in several commands and replays them once it is empty. They carry outdated counts of the
 * remaining records and must have no effect. The purge size is lowered because simulated slots are small.
 */
import { encodeCommand, type KvStateMachine, type PurgeCommand } from '../../../../src/kv/store/index.js';
import { PurgeScan } from '../../../../src/kv/store/migration/purge-scan.js';
import { type Spy, spyOn, withSpies } from '../../common/spy.js';
import { groupName, newestLeaderOf } from '../../invariants/invariant.js';
import { beginMove, prepareMove, type SlotMove, untilMoved } from '../helpers/slot-move.js';
import type { Scenario, ScenarioContext } from '../scenario.js';

/** Disks may need 150 ms for each sync. */
const COMMIT_MS = 1_000;
const MAX_REPLAYS = 3;

export const replayedPurges: Scenario = {
  randomLabel: 'late purges',
  probability: 0.06,
  async play(context, random) {
    const move = await prepareMove(context, random, random.int(3, 5), 20);
    if (move === null) return;
    const purges: PurgeCommand[] = [];
    const moved = await withSpies(
      async () => (await beginMove(context, move, null)) && untilMoved(context, move),
      [limitPurgeSize(random.int(2, 4), purges)],
    );
    if (moved) for (const purge of random.shuffle(purges).slice(0, MAX_REPLAYS)) await replay(context, move, purge);
  },
};

const limitPurgeSize = (records: number, found: PurgeCommand[]): Spy =>
  spyOn(
    PurgeScan.prototype,
    'next',
    (next) =>
      async function (this: PurgeScan) {
        const purge = await next.call(this, records);
        if (purge !== null) found.push(purge);
        return purge;
      },
  );

async function replay(
  { cluster, until, fail }: ScenarioContext,
  { slot, from }: SlotMove,
  purge: PurgeCommand,
): Promise<void> {
  const leader = newestLeaderOf(cluster.replicas(), from);
  if (leader === undefined) return;
  const machine = leader.replica.machine as KvStateMachine;
  const sums = (): string => JSON.stringify(machine.slotTotals([[slot, slot]]));
  const before = sums();
  let answered = false;
  const finish = (): void => {
    answered = true;
  };
  const applied = (): void => {
    finish();
    if (sums() !== before)
      fail(`a replayed purge changed slot ${slot} of ${groupName(from)} from ${before} to ${sums()}`);
  };
  const command = encodeCommand(purge, machine.clockMs);
  cluster
    .node(leader.node)
    .clock!.run(() => leader.replica.propose(command, { applied, rejected: finish, unknown: finish }));
  await until(() => answered, COMMIT_MS);
}
