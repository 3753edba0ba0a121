/** Builds the API error for a shard that is not in the map. */
import { type ShardMap, shardName } from '../../../shardctrl/index.js';
import { type Failure, fail } from '../../api/result.js';

export function noShard(name: string, map: ShardMap): Failure {
  const known = map.shards.map((shard) => shardName(shard.id)).join(', ');
  return fail('not_found', `there is no shard ${name}; there are ${known}`);
}
