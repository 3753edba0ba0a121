import { expect, it } from 'vitest';
import { formatSlots } from '../../../src/shardctrl/index.ts';
import { SimCluster } from '../../support/sim-cluster.ts';

it('claims initial slots even if a move reaches the shard first', async () => {
  const idle: string[] = [];
  for (let seed = 1; seed <= 20; seed++) {
    const cluster = new SimCluster({ nodes: 3, shards: 4, seed });
    for (const id of cluster.machines.keys()) await cluster.start(id);
    await cluster.until(() => cluster.node('n1').maps.map !== null, 'a map');
    const [firstMoved] = cluster.node('n1').maps.map!.shards[3]!.slots[0]!;
    const slots = formatSlots([[firstMoved, firstMoved + 9]]);
    const move = () => cluster.settle(cluster.node('n1').admin.move({ slots, to: 's1', dry_run: false }, 5_000));
    let response = await move();
    while (!response.ok) {
      await cluster.scheduler.runFor(5);
      response = await move();
    }
    await cluster.untilPlanEnds();
    await cluster.scheduler.runFor(1_000);
    for (const shard of cluster.controller().map()!.shards)
      for (const [first, last] of shard.slots)
        if (!cluster.shard(shard.id).serves(first)) idle.push(`seed ${seed}: ${first}-${last} of s${shard.id}`);
  }
  expect(idle).toEqual([]);
});
