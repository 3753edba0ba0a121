/**
 * Purges a moved slot in several commands and replays them once it is empty. They carry outdated counts of the
 * remaining records and must have no effect. The purge size is lowered because simulated slots are small.
 */
import { encodeCommand, type KvStateMachine, type PurgeCommand } from '../../../../src/kv/store/index.js';
import { PurgeScan } from '../../../../src/kv/store/migration/purge-scan.js';
import { type StandIn, standIn, withStandIns } from '../../common/spy.js';
import { nameOf, newestLeaderOf } from '../../invariants/invariant.js';
import { beginMove, prepareMove, type SlotMove, untilMoved } from '../helpers/slot-move.js';
import type { Epilogue, Stage } from '../scenario.js';

/** Disks may need 150 ms for each sync. */
const COMMIT_MS = 1_000;
const AGAIN_MAX = 3;

export const latePurges: Epilogue = {
  name: 'late purges',
  likelihood: 0.06,
  async play(stage, random) {
    const move = await prepareMove(stage, random, random.int(3, 5), 20);
    if (move === null) return;
    const pieces: PurgeCommand[] = [];
    const moved = await withStandIns(
      async () => (await beginMove(stage, move, null)) && untilMoved(stage, move),
      [smallPieces(random.int(2, 4), pieces)],
    );
    if (moved) for (const piece of random.shuffle(pieces).slice(0, AGAIN_MAX)) await comeAgain(stage, move, piece);
  },
};

const smallPieces = (records: number, found: PurgeCommand[]): StandIn =>
  standIn(
    PurgeScan.prototype,
    'next',
    (next) =>
      async function (this: PurgeScan) {
        const piece = await next.call(this, records);
        if (piece !== null) found.push(piece);
        return piece;
      },
  );

async function comeAgain(
  { cluster, until, fail }: Stage,
  { slot, from }: SlotMove,
  piece: PurgeCommand,
): Promise<void> {
  const leader = newestLeaderOf(cluster.replicas(), from);
  if (leader === undefined) return;
  const machine = leader.replica.machine as KvStateMachine;
  const sums = (): string => JSON.stringify(machine.slotTotals([[slot, slot]]));
  const before = sums();
  let answered = false;
  const over = (): void => {
    answered = true;
  };
  const applied = (): void => {
    over();
    if (sums() !== before) fail(`a replayed purge changed slot ${slot} of ${nameOf(from)} from ${before} to ${sums()}`);
  };
  const command = encodeCommand(piece, machine.clockMs);
  cluster
    .node(leader.node)
    .clock!.run(() => leader.replica.propose(command, { applied, rejected: over, unknown: over }));
  await until(() => answered, COMMIT_MS);
}
