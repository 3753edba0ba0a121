/**
 * Moves a key's slot, overwrites the key in its new shard, and reads it through a node that has not heard of the move.
 * That node sends the read to the former owner, which must reject it. Without a fault, every node hears of a move within
 * milliseconds, so hardly any read reaches a former owner. Pausing the node does not work either: the move waits for it
 * for seconds, and it then receives the new map before it routes a read.
 */
import { toward } from '../network/links.ts';
import { sleep } from '../support/sleep.ts';
import { moveLeader, overwrite, readAll, routeOf, slotOf } from './aim.ts';
import type { FaultContext, Nemesis } from './nemesis.ts';

/** Below the election timeout, so that the lagging node stays a working member. */
const LAG_MS = { follower: 500, controller: 300 };
/** The reads are spread over the lag, in which the source may go from frozen to released. */
const READ_ROUNDS = 3;

/**
 * Chooses the move and the victim, and takes the leadership of both shards away from the victim, so that the move does not
 * depend on it. The key is not the one with the moving tag, whose slot is busy and takes longer to move.
 */
async function prepare(context: FaultContext, isController: boolean) {
  const { testbed, monitor, random, requests } = context;
  if (requests.keys.length === 0) return null;
  const key = random.pick(requests.keys.slice(1));
  const route = await routeOf(context, key);
  const controller = monitor.leaderOf('controller');
  if (route === null || controller === null) return null;
  const victim = isController ? controller : random.pick(testbed.ids.filter((id) => id !== controller));
  const [source, destination] = [route.source.id, route.destination.id];
  for (const shard of [source, destination]) await moveLeader(context, shard, [victim]);
  await readAll(context, victim, [key]);
  return { key, victim, source, destination, slots: String(slotOf(key)) };
}

/**
 * The victim receives everything late. If it leads the controller, the move is also published late, so the source stays
 * frozen while the destination already serves. Otherwise the reads find a source that has released the slot.
 */
const lagging = (role: keyof typeof LAG_MS, description: string): Nemesis => ({
  name: `former-owner:${role}`,
  description,
  needs: ['shaped links'],
  isAimed: true,
  workload: 'plain',
  async inject(context) {
    const { testbed, journal, plans, signal } = context;
    const move = await prepare(context, role === 'controller');
    if (move === null || !(await plans.move(move.slots, move.destination, { fast: true }))) return null;
    const { key, victim, slots, source, destination } = move;
    const [beganMs, delayMs] = [journal.now(), LAG_MS[role]];
    await testbed.links.set(toward(victim, testbed.ids), { delayMs });
    await overwrite(context, victim, key, destination);
    for (let round = 0; round < READ_ROUNDS; round++) {
      void readAll(context, victim, [key]);
      await sleep(delayMs / (READ_ROUNDS + 1));
    }
    return {
      what: `${victim} gets reads and lags by ${delayMs} ms, while slot ${slots} moves from ${source} to ${destination}`,
      beganMs,
      holdMs: delayMs,
      settle: () => plans.whenEnded(signal),
    };
  },
});

export const FORMER_OWNERS: readonly Nemesis[] = [
  lagging('follower', 'move a slot, and read it through a node that hears of the move late'),
  lagging('controller', "the same through the controller's leader, which also publishes the move late"),
];
