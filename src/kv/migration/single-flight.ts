/**
 * The last work for each shard, under way or done. Asked for again under the same name it is the same work: the answer may have got lost.
 * What did not come to an answer here is begun anew with the next question.
 */
import type { GroupId } from '../../raft/index.js';
import type { LeaderResponse } from '../cluster/leader-call.js';

export class LastWork<T> {
  readonly #last = new Map<GroupId, { readonly name: string; readonly answer: Promise<LeaderResponse<T>> }>();

  ask(shard: GroupId, name: string, begin: () => Promise<LeaderResponse<T>>): Promise<LeaderResponse<T>> {
    const known = this.#last.get(shard);
    if (known?.name === name) return known.answer;
    const answer = begin();
    this.#last.set(shard, { name, answer });
    const forget = (): void => {
      if (this.#last.get(shard)?.answer === answer) this.#last.delete(shard);
    };
    answer.then(({ ok }) => (ok ? undefined : forget()), forget);
    return answer;
  }
}
