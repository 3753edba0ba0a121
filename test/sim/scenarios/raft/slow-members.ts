/** A slow leader must give way and not return while it is slow. If all nodes are equally slow, leaders must stay. */

import { RESOURCES } from '../../../../src/kv/cluster/peers/delay-meter.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { shardName } from '../../../../src/shardctrl/index.ts';
import { slowMachine } from '../../../support/slow-machine.ts';
import { newestMap } from '../../cluster/newest-map.ts';
import { put, send } from '../helpers/direct-requests.ts';
import { healthyShards } from '../helpers/healthy-shards.ts';
import { SlotWriter } from '../helpers/slot-writer.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

const GIVE_WAY_MS = 20_000;
/** Longer than the controller needs to return a leadership to its preferred node. */
const OBSERVE_MS = 20_000;
const WRITE_INTERVAL_MS = 500;

/** Slows a shard's leader or all nodes, and keeps writing to the shard. Returns null if the cluster is unsuitable. */
function begin(context: ScenarioContext, random: SeededRandom, whom: 'leader' | 'all') {
  const { cluster, network, scheduler, trace } = context;
  const shards = healthyShards(context, 3);
  if (shards.length === 0) return null;
  const { id, slots, leader, followers } = random.pick(shards);
  const writer = SlotWriter.into(context, slots, random);
  if (writer === null) return null;
  const [resource, delayMs] = [random.pick(RESOURCES), random.int(250, 350)];
  const running = cluster.nodes.filter(({ node }) => node !== null);
  // Otherwise the seed's own disks could be almost as slow as the injected one.
  for (const node of running) node.setSyncLatency(2);
  const slowed = whom === 'all' ? running : [cluster.node(leader.node)];
  trace.add('nemesis', `slowing ${slowed.map((node) => node.id)}: ${resource}, ${delayMs} ms`);
  // A link between two slow interfaces has the delays of both.
  const eachMs = whom === 'all' && resource === 'network' ? delayMs / 2 : delayMs;
  const undos = slowed.map((node) => slowMachine(network, node, resource, eachMs));
  const write = (): void => {
    // A new key is not cached, so applying it needs the engine.
    void send(cluster.node(followers[0]!.node), put(Buffer.from(writer.key(`slow/${scheduler.nowMs}`)), 10));
    timer = scheduler.after(WRITE_INTERVAL_MS, write);
  };
  let timer = scheduler.after(0, write);
  const { epoch } = newestMap(cluster.nodes)!;
  return {
    leader,
    fail(what: string): void {
      // The controller may move replicas and their leaderships at any time.
      if (newestMap(cluster.nodes)!.epoch === epoch) context.fail(`${what} (${shardName(id)}, ${resource})`);
    },
    async end(): Promise<void> {
      for (const undo of undos) undo();
      if (!(await context.until(() => cluster.slowNodes().length === 0, 3 * GIVE_WAY_MS)))
        context.fail(`${cluster.slowNodes()} is reported as slow after it has recovered`);
      timer.cancel();
      // Lets the delayed messages and the last writes arrive before the next scenario.
      await context.until(() => false, 2_000);
      for (const node of running) node.setSyncLatency(null);
    },
  };
}

export const slowLeader: Scenario = {
  randomLabel: 'slow leader',
  probability: 0.15,
  async play(context, random) {
    const run = begin(context, random, 'leader');
    if (run === null) return;
    const { cluster, until } = context;
    const { node, replica } = run.leader;
    const hasGivenWay = (): boolean => !replica.isLeader && cluster.slowNodes().includes(node);
    // A transfer that the controller began before the node was reported may still reach it.
    await until(() => cluster.slowNodes().includes(node), GIVE_WAY_MS);
    await until(() => false, 1_000);
    if (!(await until(hasGivenWay, GIVE_WAY_MS / 2))) run.fail(`slow leader ${node} did not give way`);
    else if (await until(() => replica.isLeader, OBSERVE_MS)) run.fail(`${node} leads again while it is slow`);
    await run.end();
  },
};

export const slowEverywhere: Scenario = {
  randomLabel: 'slow everywhere',
  probability: 0.1,
  async play(context, random) {
    const run = begin(context, random, 'all');
    if (run === null) return;
    const { cluster, until } = context;
    const { replica } = run.leader;
    // The controller may still return the leadership to the preferred node, once.
    const maxTerm = replica.term + 1;
    if (await until(() => cluster.slowNodes().length > 0 || replica.term > maxTerm, OBSERVE_MS))
      run.fail('a node was singled out or leadership moved, although all nodes are equally slow');
    await run.end();
  },
};
