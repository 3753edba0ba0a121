/**
 * From asking for a cut-over until asking for its thaw, slots may be frozen, answered or not: no driver has them copied then, nor the next
 * driver (F62). Clients would wait for as long as that takes, which with the few keys of a simulation is hardly any time.
 */
import { ShardPortAdapter } from '../../../../src/kv/migration/shard-port-adapter.js';
import type { MoveId } from '../../../../src/shardctrl/index.js';
import { before, withStandIns } from '../../common/spy.js';

export class NoCopyWhileFrozen {
  readonly #failed: (what: string) => void;
  readonly #mayBeFrozen = new Set<MoveId>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const port = ShardPortAdapter.prototype;
    return withStandIns(run, [
      before(port, 'cutOver', ({ move }) => this.asked('cut_over', move)),
      before(port, 'copy', ({ move }) => this.asked('copy', move)),
      before(port, 'slotCommand', (_shard, command) => {
        if (command.kind === 'thaw') this.asked('thaw', command.move);
      }),
    ]);
  }

  asked(what: 'cut_over' | 'thaw' | 'copy', move: MoveId): void {
    if (what === 'cut_over') this.#mayBeFrozen.add(move);
    else if (what === 'thaw') this.#mayBeFrozen.delete(move);
    else if (this.#mayBeFrozen.has(move))
      this.#failed(`no copy while frozen: move ${move} is copied, and nobody has thawed it`);
  }
}
