/**
 * Two faults at once: a node crashes during the election or the recovery that another fault has caused. With one fault
 * at a time, every election and every snapshot would run undisturbed. `move.ts` does the same for a cutover.
 */
import { nodeOfWorker } from '../../../raft/transport/worker-id.ts';
import { bothWays } from '../network/links.ts';
import { keyPath, rawRequest } from '../support/raw-http.ts';
import { sleep } from '../support/sleep.ts';
import { drawGroup, type Group, gatherLeaders, metricOf, owns, whenCanStop, within } from './aim.ts';
import { delayLinks } from './load.ts';
import { type Fault, type FaultContext, healAll, type Nemesis } from './nemesis.ts';
import { crash } from './power-cut.ts';

/** Slow links stretch a snapshot, so that the second fault arrives within it. */
const LINK_DELAY_MS = 60;
/** With this delay, two replicas often stand for the same term before either hears of the other. */
const ELECTION_DELAY_MS = 200;
const POLL_MS = 30;
const WAIT_LIMIT_MS = 8_000;
/** A leader keeps its log for a follower that has been silent for less than an election timeout. */
const SILENCE_MS = 1_500;
const BALLAST_BYTES = 128 * 1024;
const HOLD_MS = 300;

/** Returns a random shard, once the cluster can do without its leader. */
async function drawHealthyGroup(context: FaultContext): Promise<Group | null> {
  const group = await drawGroup(context);
  return group !== null && (await whenCanStop(context, group.leader)) ? group : null;
}

/** Crashes a node a round trip or two from now. */
async function crashSoon(context: FaultContext, victim: string): Promise<Fault> {
  await sleep(context.random.between(0, 4 * LINK_DELAY_MS));
  return crash(context, [victim]);
}

async function duringElection(context: FaultContext): Promise<Fault | null> {
  const { journal, random } = context;
  const group = await drawHealthyGroup(context);
  if (group === null) return null;
  const { shard, leader, followers } = group;
  const termOf = (): Promise<number | null> =>
    metricOf(context, followers[0]!, 'quorate_raft_term', `group="${shard.id}"`);
  await gatherLeaders(context, leader);
  const term = await termOf();
  await delayLinks(context, ELECTION_DELAY_MS);
  context.pace.rush(4 * LINK_DELAY_MS);
  const beganMs = journal.now();
  const first = await crashSoon(context, leader);
  for (const signal = within(context, WAIT_LIMIT_MS); !signal.aborted && (await termOf()) === term;)
    await sleep(POLL_MS);
  // Until then, the votes are on their way, or the winner's first entry is.
  await sleep(random.between(ELECTION_DELAY_MS, 4 * ELECTION_DELAY_MS));
  const second = await crash(context, [random.pick(followers)]);
  return {
    what: `${first.what}, the leader of ${shard.id}; ${second.what} during the election`,
    beganMs,
    holdMs: HOLD_MS,
    heal: () => healAll([first, second]),
  };
}

/** Writes enough to the shard that its leader compacts the log. */
async function outgrowLog({ testbed }: FaultContext, leader: string, key: string): Promise<void> {
  const put = { method: 'PUT', body: Buffer.alloc(BALLAST_BYTES), timeoutMs: WAIT_LIMIT_MS };
  for (let bytes = 0; bytes < 3 * testbed.snapshotLogBytes; bytes += BALLAST_BYTES)
    await rawRequest(testbed.endpointOf(leader), keyPath(key), put).catch(() => null);
}

async function duringSnapshot(context: FaultContext): Promise<Fault | null> {
  const { testbed, journal, random, requests } = context;
  const group = await drawHealthyGroup(context);
  const key = group && requests.keys.slice(1).find((each) => owns(group.shard, each));
  if (!key) return null;
  const [{ shard, leader, followers }, beganMs] = [group, journal.now()];
  const laggard = followers[0]!;
  await testbed.links.set(bothWays([laggard], testbed.ids), { cut: true });
  await sleep(SILENCE_MS);
  // The hash tag gives the ballast the slot of the key.
  await outgrowLog(context, leader, `ballast/{${key}}`);
  await sleep(SILENCE_MS);
  await delayLinks(context, LINK_DELAY_MS);
  await testbed.links.set(bothWays([laggard], testbed.ids), { cut: false });
  const isToLaggard = ({ msg }: { msg: string }): boolean =>
    msg.startsWith('sending a snapshot') && nodeOfWorker(msg.split(' ').at(-1)!) === laggard;
  const sending = await testbed.logs.next(isToLaggard, within(context, WAIT_LIMIT_MS));
  const second = sending && (await crashSoon(context, random.pick([laggard, sending.node])));
  if (second === null) return null;
  const what = `${laggard} cut off until ${shard.id} has compacted its log; ${second.what} during the snapshot`;
  return { ...second, what, beganMs, holdMs: HOLD_MS };
}

const COMMON = { needs: ['shaped links'], isAimed: true } as const;

export const OVERLAPS: readonly Nemesis[] = [
  {
    ...COMMON,
    name: 'overlap:election',
    description: 'crash a leader, and then a second node during the election',
    inject: duringElection,
  },
  {
    ...COMMON,
    name: 'overlap:snapshot',
    description: 'cut a follower off until it needs a snapshot, and crash the sender or the receiver of that',
    workload: 'plain',
    inject: duringSnapshot,
  },
];
