/**
 * Checks that a replica can reply to every sender it accepts, even one outside its configuration (Raft dissertation,
 * section 4.1). Otherwise a replica that missed a membership change could never catch up from the new leader.
 */
import { GroupPeers } from '../../../../src/raft/runtime/group-peers.ts';
import { spyOn, withSpies } from '../../common/spy.ts';

export class ReplyRoute {
  readonly #failed: (what: string) => void;

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const failed = this.#failed;
    return withSpies(run, [
      spyOn(
        GroupPeers.prototype,
        'acceptSender',
        (recognize) =>
          function (this: GroupPeers, id, from) {
            const listens = recognize.call(this, id, from);
            if (listens && this.nodeOf(id) !== from)
              failed(`reply route: accepted a message from replica ${id} on ${from} but cannot reply to it`);
            return listens;
          },
      ),
    ]);
  }
}
