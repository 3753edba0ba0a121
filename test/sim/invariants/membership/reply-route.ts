/**
 * A replica can answer whomever it listens to, member of its configuration or not (dissertation, section 4.1): one that has missed a change of
 * members would else never tell its new leader what it lacks.
 */
import { GroupPeers } from '../../../../src/raft/runtime/group-peers.js';
import { standIn, withStandIns } from '../../common/spy.js';

export class AnswersHaveAWay {
  readonly #failed: (what: string) => void;

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const failed = this.#failed;
    return withStandIns(run, [
      standIn(
        GroupPeers.prototype,
        'acceptSender',
        (recognize) =>
          function (this: GroupPeers, id, from) {
            const listens = recognize.call(this, id, from);
            if (listens && this.nodeOf(id) !== from)
              failed(`answers have a way: replica ${id} on ${from} is listened to, and cannot be answered`);
            return listens;
          },
      ),
    ]);
  }
}
