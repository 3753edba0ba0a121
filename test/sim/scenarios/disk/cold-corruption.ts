/** Corrupts a record that no client reads. Scheduled verification must rebuild the replica and then find it clean. */
import { controllerMachineOf } from '../../../../src/kv/cluster/map/controller-service.ts';
import { recordKey } from '../../../../src/kv/storage/store/format/key-layout.ts';
import { submitAdmin, TIMEOUT_MS } from '../../cluster/admin-calls.ts';
import { newestLeaderOf } from '../../invariants/invariant.ts';
import { healthyShards } from '../helpers/healthy-shards.ts';
import { SlotWriter } from '../helpers/slot-writer.ts';
import type { Scenario } from '../scenario.ts';

/** Enough for the record to reach every engine. */
const SETTLE_MS = 1_000;
/** Two verifications, each of which a replica move may postpone by a minute. */
const REBUILD_MS = 180_000;

export const coldCorruption: Scenario = {
  randomLabel: 'cold corruption',
  probability: 0.1,
  async play(context, random) {
    const { cluster, until, fail } = context;
    const shards = healthyShards(context, 3);
    if (shards.length === 0) return;
    const { id, slots, leader, followers } = random.pick(shards);
    const writer = SlotWriter.into(context, slots, random);
    if (writer === null || !(await writer.put(leader.node, 'cold', 100))) return;
    await until(() => false, SETTLE_MS);
    const schedule = (every: string | null) =>
      submitAdmin(context, (admin) => [admin.changeSettings({ verify_every: every }, TIMEOUT_MS)]);
    if (!(await schedule('10s'))) return;
    const victim = random.pick([leader, ...followers]);
    const row = recordKey(Buffer.from(writer.key('cold')));
    const isRepaired = (): boolean => {
      const controller = newestLeaderOf(cluster.replicas(), 0);
      const isClean =
        controller !== undefined && controllerMachineOf(controller.replica).verification(id)?.result === 'clean';
      return isClean && cluster.node(victim.node).node?.host.get(id)?.engine !== engine;
    };
    const { engine } = victim.replica;
    const corruption = cluster.node(victim.node).corrupt(random, 'row', (key) => key.equals(row));
    if (corruption !== null && !(await until(isRepaired, REBUILD_MS)))
      fail(`cold corruption of s${id} on ${victim.node} was not repaired`);
    await schedule(null);
  },
};
