/** Triggers a fault at a cutover, which is too brief to hit with a timer. */
import { MigrationSource } from '../../../../src/kv/migration/source.js';
import type { CutoverRequest } from '../../../../src/shardctrl/index.js';
import { before, withStandIns } from '../../common/spy.js';

/** While `run` runs, calls `inject` just before a node handles the first cutover request. */
export function atFirstCutOver<T>(strike: (order: CutoverRequest) => void, run: () => Promise<T>): Promise<T> {
  let struck = false;
  return withStandIns(run, [
    before(MigrationSource.prototype, 'cutOver', (order) => {
      if (struck) return;
      struck = true;
      strike(order);
    }),
  ]);
}
