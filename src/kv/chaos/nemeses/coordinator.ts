/**
 * Hits a node while it coordinates commits across shards. Each commit must then be finished either on all of its shards
 * or on none. A coordinator that is killed leaves that to the shards. One that survives must also handle a decision of
 * which it cannot know whether it has been committed.
 */
import { bothWays, type Direction, toward } from '../network/links.ts';
import { sleep } from '../support/sleep.ts';
import { moveLeader, owns, whenCanStop } from './aim.ts';
import type { Fault, FaultContext, Nemesis } from './nemesis.ts';
import { crash } from './power-cut.ts';

const CLIENTS = 32;
/** On slow links, the coordinator's last messages are still on their way when it dies, and are lost with it. */
const LINK_DELAY_MS = 120;
/** About as long as a commit. With shorter pauses, the clients form waves, between which no decision is open. */
const MAX_PAUSE_MS = 6 * LINK_DELAY_MS;
const RAMP_UP_MS = { min: 100, max: 400 } as const;
const ACKNOWLEDGEMENT_LIMIT_MS = 4_000;
/** The other workloads commit across shards too, with ranges, appends and leases. */
const RUSH_MS = 1_500;
const HOLD_MS = 1_500;

export interface Coordinator {
  readonly node: string;
  /** The home of the aimed commits: the shard whose log decides them. */
  readonly home: string;
}

/**
 * Returns the leader of the aimed commits' home, after taking its other leaderships away, so that the other participants
 * stay up. Returns null if the cluster cannot do without the node.
 */
export async function findCoordinator(context: FaultContext): Promise<Coordinator | null> {
  const { monitor, movingKey } = context;
  await monitor.refresh();
  const home = monitor.shards.find((shard) => owns(shard, movingKey))?.id;
  const node = home && monitor.leaderOf(home);
  if (!node || monitor.shards.length < 2 || !(await whenCanStop(context, node))) return null;
  for (const { id } of monitor.shards) if (id !== home) await moveLeader(context, id, [node]);
  return monitor.leaderOf(home) === node ? { node, home } : null;
}

/**
 * Concurrent commits share their steps. As one batch is acknowledged, the next takes its locks, which needs a round trip,
 * and is then decided, which needs another. This is the middle of the second.
 */
export const DECIDING_MS = 3 * LINK_DELAY_MS;

/**
 * Keeps many commits in flight on slow links, and calls `strike` as one is acknowledged. Returns null without an
 * acknowledgement, or if the node has lost its leadership meanwhile, since it is then not coordinating anything.
 */
export async function duringCommits(
  { testbed, monitor, random, requests, pace }: FaultContext,
  { node, home }: Coordinator,
  strike: () => Promise<Fault>,
): Promise<Fault | null> {
  if (testbed.links.shapes) await testbed.links.set(bothWays([node], testbed.ids), { delayMs: LINK_DELAY_MS });
  pace.rush(RUSH_MS);
  let isRunning = true;
  let onAcknowledged = (): void => undefined;
  const clients = Array.from({ length: CLIENTS }, async () => {
    // The clients start at different times, so that their commits are in different steps.
    while (await sleep(random.between(0, MAX_PAUSE_MS)).then(() => isRunning))
      if (await requests.commit(testbed.endpointOf(node))) onAcknowledged();
  });
  await sleep(random.between(RAMP_UP_MS.min, RAMP_UP_MS.max));
  const acknowledged = new Promise<boolean>((resolve) => {
    onAcknowledged = () => resolve(true);
  });
  const isAcknowledged = await Promise.race([acknowledged, sleep(ACKNOWLEDGEMENT_LIMIT_MS)]);
  const fault = isAcknowledged && monitor.leaderOf(home) === node ? await strike() : null;
  isRunning = false;
  return fault && { ...fault, settle: async () => void (await Promise.all(clients)) };
}

const cut = async ({ testbed }: FaultContext, links: readonly Direction[], what: string): Promise<Fault> => {
  await testbed.links.set(links, { cut: true });
  return { what };
};

/** @param delayMs the time from an acknowledgement to the fault */
const nemesis = (
  variant: string,
  description: string,
  delayMs: number,
  strike: (context: FaultContext, node: string) => Promise<Fault>,
): Nemesis => ({
  name: `coordinator:${variant}`,
  description,
  needs: [],
  isAimed: true,
  workload: 'retries',
  async inject(context) {
    const { journal } = context;
    const coordinator = await findCoordinator(context);
    if (coordinator === null) return null;
    return duringCommits(context, coordinator, async () => {
      await sleep(delayMs);
      const beganMs = journal.now();
      const fault = await strike(context, coordinator.node);
      const what = `${fault.what}, the coordinator of commits on ${coordinator.home}`;
      return { ...fault, what, beganMs, holdMs: HOLD_MS, isTolerated: true };
    });
  },
});

const crashOne = (context: FaultContext, node: string): Promise<Fault> => crash(context, [node]);

export const COORDINATORS: readonly Nemesis[] = [
  nemesis(
    'preparing',
    'crash the coordinator of commits across shards while several are in flight',
    DECIDING_MS,
    crashOne,
  ),
  nemesis('decided', 'the same after it has acknowledged a commit, and before the other shards apply it', 0, crashOne),
  nemesis(
    'unanswered',
    'the coordinator reaches the others, but gets no reply until it is deposed',
    DECIDING_MS,
    (context, node) => cut(context, toward(node, context.testbed.ids), `no replies to ${node}`),
  ),
  nemesis(
    'isolated',
    'the coordinator is cut off, so that the next leader replaces its last entries',
    LINK_DELAY_MS,
    (context, node) => cut(context, bothWays([node], context.testbed.ids), `no links to ${node}`),
  ),
];
