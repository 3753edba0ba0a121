/** Collects the reports of all surviving nodes, and decides from which replica each group continues. */
import { type GroupId, generationOf, type Member, type NodeId } from '../../../raft/index.ts';
import { namesOfWorkers, namesWorker } from '../../../raft/transport/worker-id.ts';
import {
  CONTROLLER_GROUP,
  compareNodeIds,
  groupName,
  groupOf,
  isDeclaredLost,
  isFormed,
  mayReuseId,
  type ShardMap,
  withReusedId,
} from '../../../shardctrl/index.ts';
import { Obstacle } from './obstacle.ts';
import type { NodeReport, ReplicaReport } from './recovery-methods.ts';

/** A group, represented by its leader if it is intact, and otherwise by the replica that will become its only voter. */
export interface SurveyedGroup extends Pick<ReplicaReport, 'group' | 'node' | 'lastIndex' | 'clockMs'> {
  readonly state: 'intact' | 'forced' | 'empty';
  readonly voters: readonly Member[];
}

export interface Survey {
  readonly reports: readonly NodeReport[];
  /** Includes the nodes that an earlier recovery declared lost and that have not been replaced. */
  readonly lost: readonly NodeId[];
  /** The newest map of any survivor. Null if all have restarted and none has a controller replica. */
  readonly map: ShardMap | null;
  readonly retired: readonly GroupId[];
  readonly controller: SurveyedGroup;
  readonly shards: readonly SurveyedGroup[];
}

/**
 * @param declared the names of the lost nodes or workers
 * @param fetch resolves to null if the node does not respond
 * @throws Obstacle unless exactly the lost nodes are unreachable and every group with a majority has a leader
 */
export async function takeSurvey(
  self: NodeId,
  declared: readonly NodeId[],
  fetch: (node: NodeId) => Promise<NodeReport | null>,
): Promise<Survey> {
  const isDeclared = (id: NodeId): boolean => declared.some((name) => namesWorker(name, id));
  const responses = new Map<NodeId, NodeReport | null>();
  let reports: NodeReport[] = [];
  // Each report can name nodes that the earlier ones did not know.
  for (let next = [self]; next.length > 0;) {
    await Promise.all(next.map(async (node) => responses.set(node, await fetch(node))));
    reports = [...responses.keys()].sort(compareNodeIds).flatMap((node) => responses.get(node) ?? []);
    if (reports.length === 0) throw new Obstacle('unavailable', `${self} cannot report its replicas`);
    next = membersOf(reports).filter((node) => !responses.has(node) && !isDeclared(node));
  }
  const { retired, clusterId } = newestOf(reports);
  const map = newestMapOf(reports);
  // The CLI chooses its hint by this code: a node without data does not know the cluster's feature level.
  if (clusterId === null) throw new Obstacle('upgrade_required', `${self} has no data`, { isFinal: true });
  const earlier = (map?.nodes ?? []).filter(isDeclaredLost).map(({ id }) => id);
  const members = membersOf(reports);
  const unknown = declared.filter((name) => !members.some((id) => namesWorker(name, id)));
  const lost = [...new Set([...members.filter(isDeclared), ...unknown, ...earlier])].sort(compareNodeIds);
  checkNodes(reports, lost);
  const groups = new Set([
    ...(map?.shards ?? []).map(({ id }) => id),
    ...replicasOf(reports).map(({ group }) => group),
  ]);
  const ids = [...groups].filter((group) => group !== CONTROLLER_GROUP).sort((a, b) => a - b);
  if (ids.length === 0) throw new Obstacle('conflict', 'no data has survived; restore a backup', { isFinal: true });
  // The new shard of a split is blank until its replicas fork. It has lost nothing, and the recovery retires it.
  const isBlank = ({ group, state }: SurveyedGroup): boolean =>
    state === 'empty' && map !== null && !isFormed(groupOf(map, group));
  const shards = ids.map((group) => surveyGroup(reports, group)).filter((shard) => !isBlank(shard));
  return { reports, lost, map, retired, controller: surveyGroup(reports, CONTROLLER_GROUP), shards };
}

const newestOf = (reports: readonly NodeReport[]): NodeReport =>
  reports.reduce((a, b) => ((b.map?.epoch ?? 0) > (a.map?.epoch ?? 0) ? b : a));

/** The newest surviving map may predate the return of a drained node, which may now hold the only copy of a shard. */
function newestMapOf(reports: readonly NodeReport[]): ShardMap | null {
  let { map } = newestOf(reports);
  for (const { id, incarnation } of reports.flatMap(({ node, peers }) => [node, ...peers])) {
    if (map !== null && mayReuseId(map, id, incarnation)) map = { ...map, ...withReusedId(map, id) };
  }
  return map;
}

function replicasOf(reports: readonly NodeReport[]): ReplicaReport[] {
  const { retired } = newestOf(reports);
  return reports.flatMap(({ replicas }) => replicas).filter(({ group }) => !retired.includes(group));
}

/** Even the newest map may be outdated, so every node counts that any survivor knows of. */
function membersOf(reports: readonly NodeReport[]): NodeId[] {
  const gone = newestMapOf(reports)?.gone ?? [];
  const known = reports.flatMap(({ node, peers, reaches }) => [node.id, ...peers.map(({ id }) => id), ...reaches]);
  const voters = replicasOf(reports).flatMap(({ conf }) => conf.voters.map(({ node }) => node));
  return [...new Set([...known, ...voters])].filter((node) => !gone.includes(node)).sort(compareNodeIds);
}

function checkNodes(reports: readonly NodeReport[], lost: readonly NodeId[]): void {
  const members = membersOf(reports);
  const unknown = lost.find((node) => !members.includes(node));
  if (unknown !== undefined) {
    throw new Obstacle('not_found', `lost: there is no node ${unknown} in the cluster`, { isFinal: true });
  }
  for (const { node, reaches, stopped } of reports) {
    const alive = lost.find((id) => id === node.id || reaches.includes(id));
    if (alive !== undefined) throw new Obstacle('conflict', `${alive} is not lost: it is running with its data`);
    if (stopped.length === 0) continue;
    const detail = `the replica of ${groupName(stopped[0]!)} on ${node.id} has stopped but is not corrupt`;
    throw new Obstacle('conflict', `${detail}; see its /readyz?verbose`);
  }
  const silent = members.filter((id) => !lost.includes(id) && !reports.some(({ node }) => node.id === id));
  if (silent.length === 0) return;
  const unreachable = namesOfWorkers([...lost, ...silent].sort(compareNodeIds), members).join(',');
  const advice = `start every node that still has its data; if none has, use --lost ${unreachable}`;
  throw new Obstacle('conflict', `cannot reach ${namesOfWorkers(silent, members).join(', ')}: ${advice}`);
}

/** Raft's order of logs, the most up to date first. Terms are comparable only within a generation. */
const byProgress = (a: ReplicaReport, b: ReplicaReport): number =>
  generationOf(b.lastIndex) - generationOf(a.lastIndex) || b.lastTerm - a.lastTerm || b.lastIndex - a.lastIndex;

function surveyGroup(reports: readonly NodeReport[], group: GroupId): SurveyedGroup {
  const replicas = reports.flatMap((report) => report.replicas.filter((replica) => replica.group === group));
  const best = replicas.find(({ role }) => role === 'leader') ?? replicas.sort(byProgress)[0];
  // A restarted replica reports an older configuration until it has applied its log again, so all the best logs count.
  const witnesses = best?.role === 'sealed' ? [best] : replicas.filter((each) => byProgress(each, best!) === 0);
  if (best?.role !== 'leader' && witnesses.some((each) => mayHaveMajority(each, replicas))) {
    throw new Obstacle('unavailable', `${groupName(group)} may still have a majority, but has no stable leader`);
  }
  if (best === undefined || best.lastIndex === 0) {
    const node = best?.node ?? reports[group % reports.length]!.node.id;
    return { group, state: 'empty', node, lastIndex: 0, clockMs: 0, voters: [] };
  }
  const { node, lastIndex, clockMs, conf, role } = best;
  return { group, state: role === 'leader' ? 'intact' : 'forced', node, lastIndex, clockMs, voters: conf.voters };
}

function mayHaveMajority({ conf, role }: ReplicaReport, replicas: readonly ReplicaReport[]): boolean {
  if (replicas.some((replica) => replica.role === 'unconfirmed')) return true;
  const survives = (voters: readonly Member[]): boolean =>
    voters.filter(({ id }) => replicas.some((replica) => replica.id === id)).length * 2 > voters.length;
  return role !== 'sealed' && survives(conf.voters) && (conf.outgoing.length === 0 || survives(conf.outgoing));
}
