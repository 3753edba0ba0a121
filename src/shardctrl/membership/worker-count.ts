/** Makes the map follow the nodes' `workers` settings. Added workers join by themselves, so only cuts need a command. */
import type { NodeId } from '../../raft/index.ts';
import { isFirstWorker, nodeOfWorker, workerNumberOf } from '../../raft/transport/worker-id.ts';
import type { ShardMap } from '../model/shard-map.ts';
import type { ControllerCommand } from '../state/commands/registry.ts';

/**
 * Drains the workers beyond their node's setting, and keeps those that a later setting wants again. This also covers
 * workers that will never run again, because their node was replaced by one with fewer.
 * @param settingOf the node's `workers`, or null if it is not known now
 */
export function workerCountCommands(map: ShardMap, settingOf: (node: NodeId) => number | null): ControllerCommand[] {
  return map.nodes.flatMap(({ id }): ControllerCommand[] => {
    const node = nodeOfWorker(id);
    const workers = isFirstWorker(id) || map.draining.includes(node) ? null : settingOf(node);
    if (workers === null) return [];
    const isSurplus = workerNumberOf(id) > workers;
    return isSurplus === map.draining.includes(id)
      ? []
      : [{ kind: isSurplus ? 'drain_node' : 'cancel_drain', node: id }];
  });
}
