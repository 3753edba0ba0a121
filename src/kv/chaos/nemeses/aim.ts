/** Steps that the aimed faults share. Like an operator, they find their targets through the admin API. */
import { containsSlot, slotOfKey } from '../../../shardctrl/index.ts';
import type { MembersView, OkToStopView } from '../../client/index.ts';
import { type MonitoredShard, slotsOfShard } from '../monitor/cluster-monitor.ts';
import { bothWays } from '../network/links.ts';
import { callAdmin } from '../support/admin-call.ts';
import { sleep } from '../support/sleep.ts';
import { probe } from '../testbed/process-cluster.ts';
import type { ClusterContext, FaultContext } from './nemesis.ts';

/** Enough for an election, or a small move over slow links. */
const WRITE_LIMIT_MS = 20_000;
const RETRY_MS = 20;
/** How long to wait for a node that the previous fault has killed. */
const READY_LIMIT_MS = 15_000;
const READY_POLL_MS = 250;

export const slotOf = (key: string): number => slotOfKey(Buffer.from(key));

export const owns = (shard: MonitoredShard, key: string): boolean => containsSlot(slotsOfShard(shard), slotOf(key));

/** Returns two keys of the workload `plain` in each shard. */
export const sampleKeys = ({ monitor, requests }: FaultContext): string[] =>
  monitor.shards.flatMap((shard) => requests.keys.filter((key) => owns(shard, key)).slice(0, 2));

/** The worker of the node that has its replica of the shard, as last seen. */
export const workerWith = ({ monitor }: ClusterContext, node: string, shard: string): number =>
  monitor.view?.shards.find(({ id }) => id === shard)?.members.find((member) => member.node === node)?.worker ?? 1;

/** True if every group of the node keeps a majority without it. */
export async function canStop({ endpoints }: ClusterContext, node: string): Promise<boolean> {
  for (const endpoint of endpoints) {
    const outcome = await callAdmin<OkToStopView>(endpoint, {
      method: 'GET',
      path: `/v1/admin/nodes/${node}/ok-to-stop`,
    });
    if (outcome.kind === 'ok') return outcome.value.ok;
  }
  return false;
}

/** Waits until the cluster can do without the node. Returns false if that takes too long. */
export async function whenCanStop(context: ClusterContext, node: string): Promise<boolean> {
  for (const signal = within(context, READY_LIMIT_MS); !signal.aborted; await sleep(READY_POLL_MS, signal))
    if (await canStop(context, node)) return true;
  return false;
}

/** Pauses a node and holds the traffic on its links, so that it learns nothing when it resumes. */
export async function freeze({ testbed }: FaultContext, victim: string): Promise<void> {
  testbed.pause(victim);
  await testbed.links.set(bothWays([victim], testbed.ids), { cut: true });
}

/** Reads the keys through a node. That also leaves connections open, which a paused node could not accept. */
export const readAll = ({ testbed, requests }: FaultContext, node: string, keys: readonly string[]): Promise<unknown> =>
  Promise.all(keys.map((key) => requests.read(testbed.endpointOf(node), key)));

/**
 * Writes the key through nodes other than `victim` until that is acknowledged. Returns false if it gives up.
 * @param shard if given, only an acknowledgement from this shard counts
 */
export async function overwrite(context: FaultContext, victim: string, key: string, shard?: string): Promise<boolean> {
  const { testbed, journal, random, requests, signal } = context;
  const others = testbed.ids.filter((id) => id !== victim).map((id) => testbed.endpointOf(id));
  for (const endMs = journal.now() + WRITE_LIMIT_MS; journal.now() < endMs && !signal.aborted; await sleep(RETRY_MS)) {
    const acknowledgedBy = await requests.write(random.pick(others), key);
    if (acknowledgedBy !== null && acknowledgedBy === (shard ?? acknowledgedBy)) return true;
  }
  return false;
}

const transfer = (endpoint: string, shard: string, to: string): Promise<unknown> =>
  callAdmin(endpoint, { method: 'POST', path: `/v1/admin/shards/${shard}/transfer-leader`, body: { to } });

/** Gives the leadership of a shard to one of its members outside `avoided`, if it has one and the transfer succeeds. */
export async function moveLeader(
  context: FaultContext,
  shard: string,
  avoided: readonly (string | null)[],
): Promise<void> {
  const { testbed, monitor, random } = context;
  const leader = monitor.leaderOf(shard);
  if (leader === null || !avoided.includes(leader)) return;
  const members = monitor.view?.shards.find(({ id }) => id === shard)?.members ?? [];
  const candidates = members.filter(({ node, role }) => role === 'follower' && !avoided.includes(node));
  if (candidates.length === 0) return;
  await transfer(testbed.endpointOf(leader), shard, random.pick(candidates).node);
  await monitor.refresh();
}

/** Makes the node the leader of all its shards, so that one fault causes an election in each of them. */
export async function gatherLeaders({ testbed, monitor }: FaultContext, node: string): Promise<void> {
  await monitor.refresh();
  const shards = monitor.shards.filter(({ id }) => monitor.leaderOf(id) !== node);
  await Promise.all(shards.map(({ id }) => transfer(testbed.endpointOf(node), id, node)));
  await monitor.refresh();
}

/**
 * Returns the shard that owns the key, and another one to move its slot to. Splits a single shard first. Returns null if
 * a plan is still running, or the split has failed.
 */
export async function routeOf({ monitor, plans, random, signal }: FaultContext, key: string) {
  await monitor.refresh();
  if (monitor.shards.length === 1 && (await plans.reshard(2)))
    await plans.whenEnded(signal).then(() => monitor.refresh());
  const source = monitor.shards.find((shard) => owns(shard, key));
  const others = monitor.shards.filter((shard) => shard !== source);
  if (plans.isRunning || source === undefined || others.length === 0) return null;
  return { source, destination: random.pick(others) };
}

export interface Group {
  readonly shard: MonitoredShard;
  readonly leader: string;
  /** The other voters, in random order. */
  readonly followers: readonly string[];
}

/** Returns a random shard with its voters, or null if it has no leader or its members are changing. */
export async function drawGroup({ testbed, monitor, random }: FaultContext): Promise<Group | null> {
  await monitor.refresh();
  const shard = random.pick(monitor.shards);
  const leader = monitor.leaderOf(shard.id);
  const call = { method: 'GET', path: `/v1/admin/shards/${shard.id}/members` } as const;
  const outcome = await callAdmin<MembersView>(testbed.endpointOf(random.pick(testbed.ids)), call);
  if (leader === null || outcome.kind !== 'ok' || outcome.value.waits_for !== null) return null;
  const { members } = outcome.value;
  if (!members.includes(leader)) return null;
  return { shard, leader, followers: random.shuffle(members.filter((id) => id !== leader)) };
}

/**
 * Returns a value from a node's metrics, or null. Unlike the cluster's status, this needs no response from other nodes.
 * @param label selects a series, such as `group="s1"`
 */
export async function metricOf(
  { testbed }: FaultContext,
  node: string,
  name: string,
  label = '',
): Promise<number | null> {
  const response = await probe(testbed.cluster.node(node), '/metrics').catch(() => null);
  const line = String(response?.body)
    .split('\n')
    .find((each) => each.split(/[{ ]/)[0] === name && each.includes(label));
  return line === undefined ? null : Number(line.split(' ').at(-1));
}

/** Returns a signal that aborts after the time, or when the run ends. */
export function within({ signal }: ClusterContext, limitMs: number): AbortSignal {
  return AbortSignal.any([signal, AbortSignal.timeout(Math.ceil(limitMs))]);
}
