/** The moment of a move that is too short to be met by a timer. */
import { MigrationSource } from '../../../../src/kv/migration/source.js';
import type { CutoverRequest } from '../../../../src/shardctrl/index.js';
import { before, withStandIns } from '../../common/spy.js';

/** While `run` runs: the first order to cut over has reached a node, which has done nothing about it yet. */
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
