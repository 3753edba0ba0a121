/**
 * Moves a key's slot, overwrites the key in its new shard, and reads it through a node that has not heard of the move.
 * That node sends the read to the former owner, which must reject it. Without a fault, every node hears of a move within
 * milliseconds, so hardly any read reaches a former owner.
 */
import { sleep } from '../support/sleep.js';
import { freeze, moveLeader, othersOf, overwriteAndResume, readAll, routeOf, slotOf } from './aim.js';
import type { FaultContext, Nemesis } from './nemesis.js';

/** Far below the election timeout, so that the lagging node stays a working member. */
const LAG_MS = 200;
const READ_INTERVAL_MS = 70;
const WRITE_INTERVAL_MS = 15;
const MOVE_LIMIT_MS = 15_000;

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
const lagging = (variant: string, description: string, isController: boolean): Nemesis => ({
  name: `former-owner:${variant}`,
  description,
  needs: ['shaped links'],
  isAimed: true,
  excludes: 'reshard',
  async inject(context) {
    const { testbed, journal, random, requests, plans, signal } = context;
    const move = await prepare(context, isController);
    if (move === null) return null;
    const { key, victim, slots, source, destination } = move;
    const beganMs = journal.now();
    const inbound = testbed.ids.filter((id) => id !== victim).map((from) => ({ from, to: victim }));
    await testbed.links.set(inbound, { delayMs: LAG_MS });
    let isMoving = true;
    const write = async (): Promise<void> => {
      for (; isMoving; await sleep(WRITE_INTERVAL_MS))
        await requests.write(random.pick(othersOf(context, victim)), key);
    };
    const read = async (): Promise<void> => {
      // Each read takes longer than the lag, so the next one must not wait for it.
      for (; isMoving; await sleep(READ_INTERVAL_MS)) void readAll(context, victim, [key]);
    };
    const clients = Promise.all([write(), read()]);
    const hasStarted = await plans.move(slots, destination, { fast: true });
    await plans.whenEnded(signal, MOVE_LIMIT_MS);
    await sleep(LAG_MS);
    isMoving = false;
    await clients;
    if (!hasStarted) return testbed.links.heal().then(() => null);
    return {
      what: `${victim} lags by ${LAG_MS} ms and is asked, while slot ${slots} moves from ${source} to ${destination}`,
      beganMs,
      holdMs: 0,
      heal: () => testbed.links.heal(),
      settle: () => plans.whenEnded(signal),
    };
  },
});

const PAUSED: Nemesis = {
  name: 'former-owner:paused',
  description: 'pause a node while a slot moves, and read the slot through it the moment that it resumes',
  needs: [],
  isAimed: true,
  excludes: 'reshard',
  async inject(context) {
    const { testbed, journal, plans, signal } = context;
    const move = await prepare(context, false);
    // The request comes first, because it could go to the victim.
    if (move === null || !(await plans.move(move.slots, move.destination, { fast: true }))) return null;
    const { key, victim, slots, source, destination } = move;
    const beganMs = journal.now();
    await freeze(context, victim);
    await plans.whenEnded(signal, MOVE_LIMIT_MS);
    await overwriteAndResume(context, victim, [key]);
    return {
      what: `${victim} paused while slot ${slots} moves from ${source} to ${destination}, and then asked`,
      beganMs,
      holdMs: 100,
      heal: () => testbed.links.heal(),
      settle: () => plans.whenEnded(signal),
    };
  },
};

export const FORMER_OWNERS: readonly Nemesis[] = [
  lagging('follower', 'move a slot, and read it through a node that hears of the move late', false),
  lagging('controller', "the same through the controller's leader, which also publishes the move late", true),
  PAUSED,
];
