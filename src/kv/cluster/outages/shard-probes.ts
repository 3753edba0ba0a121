/**
 * Asks a shard's leader whether it reaches a majority, which shows an outage sooner than heartbeats do. A shard has at
 * most one probe in flight. All callers share its result and its timeout, so a caller that arrives after the timeout
 * gets false at once instead of waiting again.
 */
import type { Clock, GroupId } from '../../../raft/index.ts';
import { ShardUnavailable } from '../../../shardctrl/index.ts';
import type { ShardClient } from '../replica/shard-client.ts';
import { shardMethods } from '../replica/shard-methods.ts';
import { withTimeout } from '../rpc/waiting.ts';

/** A shard counts as unavailable while its probe has been unanswered for longer than this. */
const RESPONSE_MS = 500;
const PROBE_TIMEOUT_MS = 5_000;
/**
 * If a probe succeeds after `RESPONSE_MS`, its callers have already got false. The shard then counts as available for
 * this long without a new probe. Otherwise a shard behind a slow link would never count as available.
 */
const SLOW_RESULT_TTL_MS = 2_000;

export interface ShardProbesOptions {
  readonly clock: Clock;
  readonly shardClient: Pick<ShardClient, 'call'>;
}

type ResultListener = (shard: GroupId, hasResponded: boolean) => void;

export class ShardProbes {
  readonly #options: ShardProbesOptions;
  readonly #onResult: ResultListener;
  readonly #results = new Map<GroupId, Promise<boolean>>();

  /** @param onResult called when a probe ends, which can be after its callers have stopped waiting */
  constructor(options: ShardProbesOptions, onResult: ResultListener) {
    this.#options = options;
    this.#onResult = onResult;
  }

  /** Resolves to true if the shard has a leader that reaches a majority. */
  responds(shard: GroupId): Promise<boolean> {
    const result = this.#results.get(shard) ?? withTimeout(this.#options.clock, this.#probe(shard), RESPONSE_MS, false);
    this.#results.set(shard, result);
    return result;
  }

  async #probe(shard: GroupId): Promise<boolean> {
    const { clock, shardClient } = this.#options;
    try {
      await shardClient.call(shard, shardMethods.ready, { kind: 'ready', shard }, PROBE_TIMEOUT_MS, RESPONSE_MS);
    } catch (error) {
      this.#results.delete(shard);
      if (!(error instanceof ShardUnavailable)) throw error;
      this.#onResult(shard, false);
      return false;
    }
    this.#onResult(shard, true);
    void this.#results.get(shard)!.then((wasPrompt) => {
      if (wasPrompt) return void this.#results.delete(shard);
      this.#results.set(shard, Promise.resolve(true));
      clock.after(SLOW_RESULT_TTL_MS, () => this.#results.delete(shard));
    });
    return true;
  }
}
