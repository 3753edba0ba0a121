/** Delays some of a backup's pauses. Otherwise all shards are pinned so close together that no write falls between. */

import { Rpc } from '../../../../src/kv/cluster/rpc/rpc.ts';
import { delay } from '../../../../src/kv/cluster/rpc/waiting.ts';
import { backupMethods } from '../../../../src/kv/maintenance/backup/backup-methods.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import { type Spy, spyOn } from '../../common/spy.ts';

const MAX_DELAY_MS = 250;

export function latePauses(nodes: readonly SimNode[], random: SeededRandom): Spy {
  return spyOn(
    Rpc.prototype,
    'request',
    (request) =>
      function (this: Rpc, ...args) {
        const send = () => request.apply(this, args) as Promise<never>;
        if (args[1] !== (backupMethods.pause as object) || random.chance(0.5)) return send();
        const clock = nodes.find(({ id }) => id === this.self)?.clock;
        return clock ? delay(clock, random.between(0, MAX_DELAY_MS)).then(send) : send();
      },
  );
}
