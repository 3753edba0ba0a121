import { expect, it } from 'vitest';
import { ShardMapCache } from '../../../../src/kv/cluster/map/shard-map-cache.ts';
import { warnOnTwoReplicas } from '../../../../src/kv/telemetry/monitor/two-replica-warning.ts';
import { mapOf } from '../../../shardctrl/support/map-of.ts';

const FOUR = ['n1', 'n2', 'n3', 'n4'];

it('warns once per local two-replica shard and membership', () => {
  const maps = new ShardMapCache();
  const logs: string[] = [];
  warnOnTwoReplicas('n1', maps, (level, text) => logs.push(`${level} ${text}`));
  let epoch = 0;
  const offer = (...shards: string[][]): string[] => {
    maps.offer({ ...mapOf(FOUR, shards), epoch: ++epoch }, [], []);
    return logs.splice(0);
  };
  const pair = (shard: string, nodes: string): string =>
    `warn ${shard} has two replicas, on ${nodes}: it cannot accept writes if either is down`;
  expect(offer(['n1', 'n2', 'n3'], ['n2', 'n3'])).toEqual([]);
  expect(offer(['n1', 'n2'], ['n2', 'n3'], ['n4', 'n1'])).toEqual([pair('s1', 'n1 and n2'), pair('s3', 'n1 and n4')]);
  // A new epoch and preferred leader, but the same members.
  expect(offer(['n2', 'n1'], ['n2', 'n3'], ['n4', 'n1'])).toEqual([]);
  expect(offer(['n1', 'n3'], ['n2', 'n3'], ['n1', 'n2', 'n4'])).toEqual([pair('s1', 'n1 and n3')]);
  expect(offer(['n1', 'n3'], ['n2', 'n3'], ['n1', 'n4'])).toEqual([pair('s3', 'n1 and n4')]);
});
