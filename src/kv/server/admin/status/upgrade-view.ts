/** Describes the state of a rolling upgrade, from the shard map and the nodes' heartbeats. */
import type { NodeId } from '../../../../raft/index.ts';
import { nodeOfWorker, nodesOfWorkers } from '../../../../raft/transport/worker-id.ts';
import { activeLevel, type ShardMap, targetLevel } from '../../../../shardctrl/index.ts';
import type { UpgradeView } from '../../../api/index.ts';
import type { AdminContext } from '../admin-context.ts';

type NodeView = UpgradeView['nodes'][number];

export function upgradeView(context: AdminContext, map: ShardMap, hasPlan: boolean): UpgradeView {
  const nodes = map.nodes.map(({ id }) => levelsOf(context, id));
  const level = activeLevel(map);
  const newest = Math.max(targetLevel(map), ...nodes.map((node) => node.supported_level ?? 0));
  const view = (state: UpgradeView['state'], detail: string) => ({ state, level, newest_level: newest, detail, nodes });
  if (level === newest) return view('finalized', `the cluster is at feature level ${level}`);
  if (level < targetLevel(map)) {
    return view('finalizing', `waiting for every shard to log feature level ${targetLevel(map)}`);
  }
  const obstacles = [...new Set(nodes.flatMap((node) => obstacleOf(node, newest) ?? []))];
  if (hasPlan) obstacles.push('a resharding plan is not finished');
  const raised = nodesOfWorkers(nodes.flatMap((node) => (node.pledged_level === newest ? node.id : []))).join(', ');
  const note = raised && `. After an earlier attempt, ${raised} can no longer be rolled back`;
  return obstacles.length > 0
    ? view('blocked', `the upgrade to feature level ${newest} cannot be finalized yet: ${obstacles.join('; ')}${note}`)
    : view('ready', `every node supports feature level ${newest}: run 'quorate upgrade finalize' to enable it${note}`);
}

function levelsOf({ self, levels, liveness }: AdminContext, id: NodeId): NodeView {
  if (id === self) return { id, supported_level: levels.supported, pledged_level: levels.min };
  const heartbeat = liveness.isHealthy(id) ? liveness.lastHeartbeat(id) : null;
  return { id, supported_level: heartbeat?.supportedLevel ?? null, pledged_level: heartbeat?.minLevel ?? null };
}

function obstacleOf({ id: worker, supported_level: supported }: NodeView, level: number): string | null {
  const id = nodeOfWorker(worker);
  if (supported === null) return `${id} is unreachable (start or drain it)`;
  return supported < level ? `${id} runs an older build` : null;
}
