/**
 * Drops some `txn_finish` calls. Otherwise a participant nearly always writes before the client's next request arrives,
 * and no request meets a transaction that is committed but only partly applied.
 */
import { RemoteShards } from '../../../../src/kv/data/txn/txn-rpc.js';
import type { SimRandom } from '../../../support/random.js';
import { type Spy, spyOn } from '../../common/spy.js';

export function lostFinishes(random: SimRandom): Spy {
  const probability = random.pick([0, 0.05, 0.2]);
  return spyOn(
    RemoteShards.prototype,
    'send',
    (send) =>
      function (this: RemoteShards, shard, command, wait) {
        return command.kind === 'txn_finish' && random.chance(probability)
          ? Promise.resolve({ kind: 'blocked', cause: 'unreachable' })
          : send.call(this, shard, command, wait);
      },
  );
}
