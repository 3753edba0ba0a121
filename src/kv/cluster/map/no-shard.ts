/** Builds the API error for a shard that is not in the map. */
import { type ShardMap, shardName } from '../../../shardctrl/index.ts';
import { type Failure, fail } from '../../api/result.ts';

export function noShard(name: string, map: ShardMap): Failure {
  const known = map.shards.map((shard) => shardName(shard.id)).join(', ');
  return fail('not_found', `there is no shard ${name}; there are ${known}`);
}
