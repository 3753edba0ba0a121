/**
 * Caches the latest operation of each shard, in flight or completed, so that a retried request with the same key gets
 * the same result. Failures and "not the leader" responses are not cached.
 */
import type { GroupId } from '../../../raft/index.ts';
import type { LeaderResponse } from '../../cluster/map/leader-call.ts';

export class SingleFlight<T> {
  readonly #last = new Map<GroupId, { readonly key: string; readonly result: Promise<LeaderResponse<T>> }>();

  run(shard: GroupId, key: string, start: () => Promise<LeaderResponse<T>>): Promise<LeaderResponse<T>> {
    const cached = this.#last.get(shard);
    if (cached?.key === key) return cached.result;
    const result = start();
    this.#last.set(shard, { key, result });
    const evict = (): void => {
      if (this.#last.get(shard)?.result === result) this.#last.delete(shard);
    };
    result.then((response) => (response.ok ? undefined : evict()), evict);
    return result;
  }
}
