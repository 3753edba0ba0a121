/**
 * Finds the shards that do not respond. Callers share one probe per shard, and stop waiting for it at the same moment,
 * so a thousand leases with a key on an unavailable shard take no longer than one.
 */
import type { Clock, GroupId } from '../../../raft/index.js';
import { ShardUnavailable } from '../../../shardctrl/index.js';
import type { ShardClient } from '../../cluster/replica/shard-client.js';
import { shardMethods } from '../../cluster/replica/shard-methods.js';
import { withTimeout } from '../../cluster/rpc/waiting.js';

/** A shard counts as unavailable while its probe has been unanswered for longer than this. */
const RESPONSE_MS = 500;
const PROBE_TIMEOUT_MS = 5_000;
/** How long a slow response counts. Without that, a shard behind a slow link would never count as available. */
const SLOW_RESULT_TTL_MS = 2_000;

export interface ShardProbesOptions {
  readonly clock: Clock;
  readonly shardClient: Pick<ShardClient, 'call'>;
}

export class ShardProbes {
  readonly #options: ShardProbesOptions;
  readonly #results = new Map<GroupId, Promise<boolean>>();

  constructor(options: ShardProbesOptions) {
    this.#options = options;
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
      if (error instanceof ShardUnavailable) return false;
      throw error;
    }
    void this.#results.get(shard)!.then((wasPrompt) => {
      if (wasPrompt) return void this.#results.delete(shard);
      this.#results.set(shard, Promise.resolve(true));
      clock.after(SLOW_RESULT_TTL_MS, () => this.#results.delete(shard));
    });
    return true;
  }
}
