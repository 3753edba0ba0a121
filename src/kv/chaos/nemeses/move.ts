/**
 * Starts a move, waits until it is in a given phase, and then crashes or freezes the leader of its source, of its
 * destination or of the controller. A cutover takes some tens of milliseconds, so a random fault hardly ever meets one.
 */
import { formatSlots, intersectSlots, type SlotRanges, slotsOf } from '../../../shardctrl/index.ts';
import type { PlanView } from '../../client/index.ts';
import { slotsOfShard } from '../monitor/cluster-monitor.ts';
import { bothWays } from '../network/links.ts';
import { callAdmin } from '../support/admin-call.ts';
import { codeOf, keyPath, rawRequest } from '../support/raw-http.ts';
import { sleep } from '../support/sleep.ts';
import { freeze, moveLeader, routeOf, slotOf, within } from './aim.ts';
import { delayLinks } from './load.ts';
import { type Fault, type FaultContext, healAll, type Nemesis } from './nemesis.ts';
import { crash } from './power-cut.ts';

const ROLES = {
  source: "the source's leader",
  destination: "the destination's leader",
  controller: "the controller's leader",
};
const PHASES = {
  copy: 'while the keys are copied',
  cutover: 'while the slots are frozen',
  release: 'before the source has released the slots',
};
const PLAN_PHASES = { copy: 'moving', cutover: null, release: 'purging' };
type Role = keyof typeof ROLES;
type Phase = keyof typeof PHASES;

/** Few enough for the move to fit into one batch, so that it has each phase once. */
const KEYS_PER_WORKLOAD = 16;
/** Slow links stretch each phase, so that polling can see it and the fault arrives within it. */
const LINK_DELAY_MS = 30;
/** About the time until the cutover. */
const RUSH_MS = 1_000;
/** Makes a cutover miss its pause budget, and is too short for an election. */
const LAG_MS = 450;
const POLL_MS = 10;
const WRITE_INTERVAL_MS = 80;
const WAIT_LIMIT_MS = 20_000;
/** Longer than an election timeout, so that another node takes over. */
const HOLD_MS = { min: 1_500, max: 2_500 } as const;

/** Returns slots in which each workload has keys, so that all of them take part in the move. */
async function busySlots({ client, prefix, workloads, movingKey }: FaultContext): Promise<SlotRanges> {
  const pages = await Promise.allSettled(
    workloads.map((name) => client.listPage({ prefix: `${prefix}${name}/`, keysOnly: true, limit: KEYS_PER_WORKLOAD })),
  );
  const keys = pages.flatMap((page) => (page.status === 'fulfilled' ? page.value.items : []));
  return slotsOf([movingKey, ...keys.map(({ key }) => String(key))].map(slotOf));
}

/** Polls until the test passes. Returns false if the signal aborts first. */
async function poll(signal: AbortSignal, test: () => Promise<boolean>): Promise<boolean> {
  for (; !signal.aborted; await sleep(POLL_MS)) if (await test()) return true;
  return false;
}

/** Returns false if the move has ended, or has not reached the phase in time. */
async function waitForPhase(context: FaultContext, leaders: Record<Role, string>, wanted: Phase, key: string) {
  const { testbed, plans } = context;
  const found = new AbortController();
  const signal = AbortSignal.any([found.signal, within(context, WAIT_LIMIT_MS)]);
  const inPlan = poll(signal, async () => {
    const call = { method: 'GET', path: `/v1/admin/reshard/${plans.runningId}` } as const;
    const plan = await callAdmin<PlanView>(testbed.endpointOf(leaders.controller), call);
    if (plan.kind !== 'ok') return false;
    if (plan.value.state !== 'running') found.abort();
    return plan.value.moves.some(({ phase }) => phase === PLAN_PHASES[wanted]);
  });
  if (wanted !== 'cutover') return inPlan;
  // The plan does not show a cutover, but a frozen slot rejects even a stale read. That read needs no other node, and
  // must not wait for the plan's status, which takes as long as the cutover.
  const isFrozen = await poll(signal, async () => {
    const staleRead = `${keyPath(key)}&consistency=stale&timeout=5ms`;
    const response = await rawRequest(testbed.endpointOf(leaders.source), staleRead).catch(() => null);
    return response !== null && codeOf(response) === 'slot_moving';
  });
  found.abort();
  return isFrozen;
}

/** A frozen leader comes back and continues where it was, which a restarted one does not. */
async function strike(context: FaultContext, victim: string): Promise<Fault> {
  const { testbed, random } = context;
  if (random.chance(0.5)) return crash(context, [victim]);
  await freeze(context, victim);
  return { what: `SIGSTOP ${victim}`, heal: async () => testbed.resume(victim) };
}

/**
 * Keeps changing keys in the moving slot, so that each phase has writes to carry over. Returns a function that stops the
 * writers and waits for their last requests.
 */
function startWriters({ requests }: FaultContext): () => Promise<unknown> {
  let isWriting = true;
  const writers = [requests.changeMovingKey, requests.recordMovingRequest].map(async (write) => {
    for (; isWriting; await sleep(WRITE_INTERVAL_MS)) await write();
  });
  return () => {
    isWriting = false;
    return Promise.all(writers);
  };
}

/** Crashes a second node while the first fault's election is due, or while the new leader takes up the move. */
async function strikeTwice(context: FaultContext, victim: string, others: readonly string[]): Promise<Fault> {
  const first = await strike(context, victim);
  await sleep(context.random.between(HOLD_MS.min, HOLD_MS.max));
  const second = await crash(context, [context.random.pick(others)]);
  return { what: `${second.what} after ${first.what}`, holdMs: 0, heal: () => healAll([first, second]) };
}

/** The node remains the leader and applies each step of the move, but only after the driver has given up on the step. */
async function lag({ testbed }: FaultContext, victim: string): Promise<Fault> {
  await testbed.links.set(bothWays([victim], testbed.ids), { delayMs: LAG_MS });
  return { what: `links of ${victim} delayed by ${LAG_MS} ms` };
}

/** @param hit injects the fault, given the leader in `role` and the other nodes */
async function inject(
  context: FaultContext,
  role: Role,
  phase: Phase,
  hit: (context: FaultContext, victim: string, others: readonly string[]) => Promise<Fault> = strike,
): Promise<Fault | null> {
  const { testbed, monitor, journal, random, plans, signal, movingKey: key } = context;
  const route = await routeOf(context, key);
  if (route === null) return null;
  const [from, to] = [route.source.id, route.destination.id];
  // With three different leaders, the fault hits only one part of the move, and the other two carry on.
  await moveLeader(context, from, [monitor.leaderOf('controller')]);
  await moveLeader(context, to, [monitor.leaderOf('controller'), monitor.leaderOf(from)]);
  const [source, destination, controller] = [from, to, 'controller'].map((group) => monitor.leaderOf(group));
  if (!source || !destination || !controller) return null;
  const leaders = { source, destination, controller };
  const slots = intersectSlots(slotsOfShard(route.source), await busySlots(context));
  await delayLinks(context, LINK_DELAY_MS);
  context.pace.rush(RUSH_MS);
  const stopWriters = startWriters(context);
  if (
    !(await plans.move(formatSlots(slots), to, { fast: true })) ||
    !(await waitForPhase(context, leaders, phase, key))
  ) {
    await testbed.links.heal();
    await Promise.all([stopWriters(), plans.whenEnded(signal)]);
    return null;
  }
  // A phase has several steps, each of which takes a round trip.
  if (phase !== 'release' && hit !== lag) await sleep(random.between(0, 4 * LINK_DELAY_MS));
  const beganMs = journal.now();
  const others = testbed.ids.filter((id) => id !== leaders[role]);
  const fault = await hit(context, leaders[role], others);
  return {
    ...fault,
    what: `${fault.what}, ${ROLES[role]}, ${PHASES[phase]}`,
    beganMs,
    holdMs: fault.holdMs ?? random.between(HOLD_MS.min, HOLD_MS.max),
    // The source may accept writes again until the move is taken up, and those must not be lost either.
    settle: () => plans.whenEnded(signal).finally(stopWriters),
  };
}

export const MOVES: readonly Nemesis[] = (Object.keys(PHASES) as Phase[]).flatMap((phase) =>
  (Object.keys(ROLES) as Role[]).map(
    (role): Nemesis => ({
      name: `move:${phase}-${role}`,
      description: `crash or pause ${ROLES[role]} ${PHASES[phase]}`,
      needs: [],
      isAimed: true,
      inject: (context) => inject(context, role, phase),
    }),
  ),
);

export const SLOW_CUTOVER: Nemesis = {
  name: 'move:slow-destination',
  description: "delay the links of the destination's leader while the slots are frozen, so that the cutover is retried",
  needs: ['shaped links'],
  isAimed: true,
  inject: (context) => inject(context, 'destination', 'cutover', lag),
};

export const CUTOVER_OVERLAP: Nemesis = {
  name: 'overlap:cutover',
  description: 'hit a leader during the cutover of a move, and crash another one while the move recovers',
  needs: [],
  isAimed: true,
  inject: (context) => inject(context, context.random.pick(Object.keys(ROLES) as Role[]), 'cutover', strikeTwice),
};
