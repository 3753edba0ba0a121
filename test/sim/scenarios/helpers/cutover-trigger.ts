/** Triggers a fault at a cutover, which is too brief to hit with a timer. */
import { MigrationSource } from '../../../../src/kv/reshard/migration/source.ts';
import type { CutoverRequest } from '../../../../src/shardctrl/index.ts';
import { beforeCall, withSpies } from '../../common/spy.ts';

/** While `run` runs, calls `inject` just before a node handles the first cutover request. */
export function atFirstCutover<T>(inject: (request: CutoverRequest) => void, run: () => Promise<T>): Promise<T> {
  let fired = false;
  return withSpies(run, [
    beforeCall(MigrationSource.prototype, 'cutOver', (request) => {
      if (fired) return;
      fired = true;
      inject(request);
    }),
  ]);
}
