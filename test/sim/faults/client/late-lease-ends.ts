/** Delays the end of some overdue leases after the leader has found them. Otherwise hardly any renewal falls between. */
import { Reserved } from '../../../../src/kv/api/data/reserved-keys.ts';
import { shardReplicas } from '../../../../src/kv/cluster/replica/state-access.ts';
import { delay } from '../../../../src/kv/cluster/rpc/waiting.ts';
import { KvStateMachine } from '../../../../src/kv/storage/store/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import { type Spy, spyOn } from '../../common/spy.ts';

const MAX_DELAY_MS = 400;

export function lateLeaseEnds(nodes: readonly SimNode[], random: SeededRandom): Spy {
  return spyOn(
    KvStateMachine.prototype,
    'dueRecords',
    (dueRecords) =>
      async function (this: KvStateMachine, ...args) {
        const records = await dueRecords.apply(this, args);
        if (args[0] !== Reserved.Lease || records.length === 0 || random.chance(0.3)) return records;
        const host = nodes.find(
          ({ node }) => node && [...shardReplicas(node.host)].some(({ machine }) => machine === this),
        );
        if (host?.clock) await delay(host.clock, random.between(0, MAX_DELAY_MS));
        return records;
      },
  );
}
