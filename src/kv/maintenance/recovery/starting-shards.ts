/** How a recovery treats the new shard of an unfinished split, whose replicas are blank until they fork. */
import { groupOf, isFormed, shardName } from '../../../shardctrl/index.js';
import { Obstacle } from './obstacle.js';
import type { Shard } from './ownership.js';
import type { Survey } from './survey.js';

/** True if the shard is blank only because its split has not happened. */
export function awaitsSplit({ group, state }: Shard, shards: readonly Shard[], { map }: Survey): boolean {
  const isUnformed = map !== null && !isFormed(groupOf(map, group));
  return isUnformed && state === 'empty' && !shards.some(({ children }) => children.includes(group));
}

/**
 * Throws `Obstacle` while a blank shard is about to fork from an intact source. It could otherwise begin to serve after
 * the recovery has returned its slots to the source.
 */
export function checkNoneStarting(shards: readonly Shard[], { reports }: Survey): void {
  const shareNode = (...groups: number[]): boolean =>
    reports.some(({ replicas }) => groups.every((id) => replicas.some(({ group }) => group === id)));
  for (const { group: child } of shards.filter(({ state }) => state === 'empty')) {
    const source = shards.find(({ state, children }) => state === 'intact' && children.includes(child));
    if (source === undefined || !shareNode(source.group, child)) continue;
    throw new Obstacle('unavailable', `${shardName(child)} is still being split off ${shardName(source.group)}`);
  }
}
