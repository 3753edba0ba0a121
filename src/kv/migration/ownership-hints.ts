/**
 * Slots that have arrived at another shard: the leader of the one that gave them tells all nodes at once, so that requests
 * which wait for these slots need not wait for the next map, too. Told once, and no answer is waited for: the map will say it anyway.
 */

import type { ShardMapCache } from '../cluster/shard-map-cache.js';
import { type OwnershipHint, shardMethods } from '../replica/shard-methods.js';
import type { Rpc } from '../rpc/rpc.js';

const TIMEOUT_MS = 1_000;

export interface SlotNewsOptions {
  readonly rpc: Rpc;
  readonly maps: ShardMapCache;
  /** What waits for slots may go on. */
  readonly wake: () => void;
}

export class SlotNews {
  readonly #options: SlotNewsOptions;

  constructor(options: SlotNewsOptions) {
    this.#options = options;
    const { rpc } = options;
    rpc.serve(shardMethods.ownershipHint, (news) => this.#learn(news));
  }

  tell(news: OwnershipHint): void {
    const { rpc, maps } = this.#options;
    this.#learn(news);
    for (const { id } of maps.map?.nodes ?? []) {
      if (id !== rpc.self) void rpc.request(id, shardMethods.ownershipHint, news, TIMEOUT_MS);
    }
  }

  #learn({ slots, shard, epoch }: OwnershipHint): true {
    this.#options.maps.hintOwner(slots, shard, epoch);
    this.#options.wake();
    return true;
  }
}
