/** Ends a lease while one of its shards is unavailable. Random faults hit nodes, and so mostly all shards or none. */
import { EndedLeases } from '../../../../src/kv/data/lease/ended-leases.ts';
import { countSlots } from '../../../../src/shardctrl/index.ts';
import { dropMessages } from '../../../support/transport/raft-frames.ts';
import { ENDED_LEASES } from '../../../workloads/ended-leases.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { spyOn, withSpies } from '../../common/spy.ts';
import { complete, keysOf } from '../helpers/client-requests.ts';
import { healthyShards } from '../helpers/healthy-shards.ts';
import { plainClientOf, sleep } from '../helpers/plain-requests.ts';
import type { Scenario } from '../scenario.ts';

/** Outlasts the election and a waiter's poll, so that the client's requests reach the shard before the cleanup. */
const CLEANUP_DELAY_MS = 5_000;
/** `near` is only a hint. With fewer slots, a lease that must stay available may be placed on the shard that fails. */
const MIN_SLOTS = 256;

export const endedLeases: Scenario = {
  randomLabel: 'ended leases',
  probability: 0.1,
  async play(context, random) {
    const { cluster, network, scheduler } = context;
    let delayedUntilMs = 0;
    const slowCleanup = spyOn(
      EndedLeases.prototype,
      'cleanUp',
      (cleanUp) =>
        async function (this: EndedLeases, ...args) {
          return scheduler.nowMs >= delayedUntilMs && cleanUp.apply(this, args);
        },
    );
    for (const [name, run] of Object.entries(ENDED_LEASES)) {
      const shards = healthyShards(context, 2);
      if (shards.length < 2) return;
      const up = random.pick(shards);
      const down = random.pick(shards.filter((shard) => shard !== up));
      const [upKey, downKey] = [up, down].map((shard) => keysOf(shard, `ended/${random.int(0, 1e9)}`, 1)[0]);
      if (upKey === undefined || downKey === undefined || countSlots(up.slots) < MIN_SLOTS) continue;
      const begin = async (): Promise<void> => {
        // A shard that fails before it has finished a transaction leaves that transaction's keys locked.
        await sleep(context, 500);
        network.filterRaft((frame) => dropMessages(frame, down.id, () => true));
      };
      const end = async (): Promise<void> => {
        network.filterRaft(null);
        delayedUntilMs = scheduler.nowMs + random.pick([0, CLEANUP_DELAY_MS]);
      };
      const client = plainClientOf(context, random.pick([up.leader, ...up.followers]).node);
      await withSpies(() => complete(context, name, run({ client, upKey, downKey, begin, end })), [slowCleanup]);
      network.filterRaft(null);
      delayedUntilMs = 0;
      await context.until(() => cluster.isSettled(), RECOVERY_TIMEOUT_MS);
    }
  },
};
