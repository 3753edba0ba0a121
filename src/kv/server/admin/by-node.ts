/**
 * Makes the admin API speak of nodes. Below it, every worker is a member with an id of its own. A node has at most one
 * replica of a group, so the node is enough to identify it. See docs/design/workers.md.
 */
import { nodeOfWorker, nodesOfWorkers, workerNameOf } from '../../../raft/transport/worker-id.ts';
import type { NodeCompactionView } from '../../api/admin/compaction.ts';
import type { StatsView, WorkerStats } from '../../api/admin/monitoring.ts';
import type { AdminRouteName, AdminRoutes, ResponseOf } from '../../api/index.ts';
import { ok } from '../../api/result.ts';
import type { AdminMiddleware } from './middleware.ts';

/** The fields of responses that hold the id of a worker, or a list of them. */
const ID_FIELDS = new Set([
  ...['node', 'leader', 'from', 'to'],
  ...['nodes', 'members', 'joining', 'leaving', 'before', 'after', 'survivors'],
  ...['missing_nodes', 'silent_nodes', 'silent', 'unreachable'],
]);

/** Replaces the ids of workers by those of their nodes, at any depth. */
export function withNodeIds<T>(value: T, field = ''): T {
  if (typeof value === 'string') return (ID_FIELDS.has(field) ? nodeOfWorker(value) : value) as T;
  if (typeof value !== 'object' || value === null) return value;
  if (!Array.isArray(value))
    return Object.fromEntries(Object.entries(value).map(([name, inner]) => [name, withNodeIds(inner, name)])) as T;
  const isIdList = ID_FIELDS.has(field) && typeof value[0] === 'string';
  return (isIdList ? nodesOfWorkers(value) : value.map((element) => withNodeIds(element))) as T;
}

/** Merges the entries of each node's workers. */
function mergeByNode<T>(
  entries: readonly T[],
  idOf: (entry: T) => string,
  merge: (workers: T[], node: string) => T,
): T[] {
  return [...Map.groupBy(entries, (entry) => nodeOfWorker(idOf(entry)))].map(([node, workers]) => merge(workers, node));
}

const sum = (values: readonly number[]): number => values.reduce((a, b) => a + b);
const lowest = (values: readonly (number | null)[]): number | null =>
  values.includes(null) ? null : Math.min(...(values as number[]));

function workerEntry({ memory_share_bytes: shareBytes, ...worker }: WorkerStats): WorkerStats {
  const memory = worker.memory && { ...worker.memory, limit_bytes: shareBytes ?? worker.memory.limit_bytes };
  return { ...worker, id: workerNameOf(worker.id), ...(memory && { memory }) };
}

/** @param hasSilentWorker true if some worker of the node has not responded */
function mergeStats(workers: WorkerStats[], id: string, hasSilentWorker: boolean): StatsView['nodes'][number] {
  const { memory_share_bytes: shareBytes, ...first } = workers[0]!;
  if (workers.length === 1 && first.id === id && shareBytes === undefined && !hasSilentWorker) return first;
  const cpus = workers.flatMap(({ cpu }) => cpu ?? []);
  const memories = workers.flatMap(({ memory }) => memory ?? []);
  const [slowest] = workers.flatMap(({ disk_sync: sync }) => sync ?? []).sort((a, b) => b.p99_ms - a.p99_ms);
  const eventLoop = Math.max(...cpus.map((cpu) => cpu.event_loop));
  return {
    ...first,
    id,
    uptime_s: Math.min(...workers.map((worker) => worker.uptime_s)),
    ...(cpus[0] && { cpu: { cores: sum(cpus.map(({ cores }) => cores)), event_loop: eventLoop } }),
    ...(memories[0] && { memory: { ...memories[0], used_bytes: sum(memories.map((memory) => memory.used_bytes)) } }),
    ...(slowest && { disk_sync: slowest }),
    disk: {
      ...first.disk,
      data_bytes: sum(workers.map(({ disk }) => disk.data_bytes)),
      low: workers.some(({ disk }) => disk.low),
    },
    workers: workers.map(workerEntry),
  };
}

const mergeCompactions = (workers: NodeCompactionView[], node: string): NodeCompactionView => ({
  node,
  running: workers.some(({ running }) => running),
  pending: workers.flatMap(({ pending }) => pending),
  skipped: workers.flatMap(({ skipped }) => skipped),
  state_bytes: sum(workers.map((worker) => worker.state_bytes)),
  log_bytes: sum(workers.map((worker) => worker.log_bytes)),
});

type Response<Name extends AdminRouteName> = ResponseOf<AdminRoutes[Name]>;

function stats(view: StatsView): StatsView {
  const missing = nodesOfWorkers(view.missing_nodes);
  const merge = (workers: WorkerStats[], node: string) => mergeStats(workers, node, missing.includes(node));
  return { ...view, nodes: mergeByNode(view.nodes, ({ id }) => id, merge), missing_nodes: missing };
}

const compaction = (view: Response<'compaction'>): Response<'compaction'> => ({
  nodes: mergeByNode(view.nodes, ({ node }) => node, mergeCompactions),
  unreachable: nodesOfWorkers(view.unreachable),
});

export const upgradeByNode = (view: Response<'upgrade'>): Response<'upgrade'> => ({
  ...view,
  nodes: mergeByNode(
    view.nodes,
    ({ id }) => id,
    (workers, id) => ({
      id,
      supported_level: lowest(workers.map((worker) => worker.supported_level)),
      pledged_level: lowest(workers.map((worker) => worker.pledged_level)),
    }),
  ),
});

/** The routes whose responses name workers, but have no entries to merge. */
const WITH_IDS: readonly (readonly AdminRouteName[])[] = [
  ['locate', 'events', 'members', 'changeMembers', 'cancelMemberChange', 'transferLeader', 'recover'],
  ['reshard', 'move', 'plans', 'latestPlan', 'undoLatestPlan', 'plan', 'undoPlan'],
  ['pausePlan', 'resumePlan', 'setPlanSpeed', 'cancelPlan', 'hot', 'balance', 'startBalance', 'setBalance'],
  ['verify', 'verifications', 'verification', 'cancelVerification'],
];

/** The status and the map are not listed: they are built by node, once for all the requests that share them. */
const CONVERSIONS: { readonly [Name in AdminRouteName]?: (response: Response<Name>) => Response<Name> } = {
  stats,
  compact: compaction,
  compaction,
  cancelCompaction: compaction,
  upgrade: upgradeByNode,
  finalizeUpgrade: upgradeByNode,
  ...Object.fromEntries(WITH_IDS.flat().map((name) => [name, withNodeIds])),
};

export const respondByNode: AdminMiddleware = async ({ name }, next) => {
  const result = await next();
  const convert = CONVERSIONS[name] as (<T>(response: T) => T) | undefined;
  return convert !== undefined && result.ok ? ok(convert(result.value)) : result;
};
