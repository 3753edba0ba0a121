/**
 * Checks that no driver requests a copy between a cutover and its thaw, when the slots may be frozen. Clients would be
 * blocked for the whole copy, which the simulator's small data would not reveal.
 */
import { ShardPortAdapter } from '../../../../src/kv/reshard/migration/shard-port-adapter.ts';
import type { MoveId } from '../../../../src/shardctrl/index.ts';
import { beforeCall, spyOn, withSpies } from '../../common/spy.ts';

export class NoCopyWhileFrozen {
  readonly #failed: (what: string) => void;
  readonly #mayBeFrozen = new Set<MoveId>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const port = ShardPortAdapter.prototype;
    const mayBeFrozen = this.#mayBeFrozen;
    return withSpies(run, [
      beforeCall(port, 'cutOver', ({ move }) => this.onRequest('cut_over', move)),
      spyOn(
        port,
        'cutOver',
        (cutOver) =>
          async function (this: ShardPortAdapter, request, ...rest) {
            const response = await cutOver.call(this, request, ...rest);
            // Slots with locks are not frozen, and that round can never freeze them later.
            if (response.kind === 'rejected' && response.shard === request.from && response.reason.kind === 'busy')
              mayBeFrozen.delete(request.move);
            return response;
          },
      ),
      beforeCall(port, 'copy', ({ move }) => this.onRequest('copy', move)),
      beforeCall(port, 'slotCommand', (_shard, command) => {
        if (command.kind === 'thaw') this.onRequest('thaw', command.move);
      }),
    ]);
  }

  onRequest(what: 'cut_over' | 'thaw' | 'copy', move: MoveId): void {
    if (what === 'cut_over') this.#mayBeFrozen.add(move);
    else if (what === 'thaw') this.#mayBeFrozen.delete(move);
    else if (this.#mayBeFrozen.has(move))
      this.#failed(`no copy while frozen: move ${move} is copied before being thawed`);
  }
}
