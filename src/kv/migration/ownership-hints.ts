/**
 * Slots that have arrived at another shard: the leader of the one that gave them tells all nodes at once, so that requests
 * which wait for these slots need not wait for the next map, too. Told once, and no answer is waited for: the map will say it anyway.
 */

import type { ShardMapCache } from '../cluster/shard-map-cache.js';
import { arrivedSchema, type OwnershipHint } from '../replica/shard-methods.js';
import { Method, type Rpc } from '../rpc/rpc.js';
import { handleJson, pack } from '../rpc/typed-rpc.js';

const TIMEOUT_MS = 1_000;

export interface SlotNewsOptions {
  readonly rpc: Rpc;
  readonly maps: ShardMapCache;
  /** What waits for slots may go on. */
  readonly wake: () => void;
  readonly failed: (error: unknown) => void;
}

export class SlotNews {
  readonly #options: SlotNewsOptions;

  constructor(options: SlotNewsOptions) {
    this.#options = options;
    const { rpc, failed } = options;
    handleJson(rpc, Method.OwnershipHint, arrivedSchema, async (news) => this.#learn(news), failed);
  }

  tell(news: OwnershipHint): void {
    const { rpc, maps } = this.#options;
    this.#learn(news);
    const body = pack(news);
    for (const { id } of maps.map?.nodes ?? []) {
      if (id !== rpc.self) rpc.call(id, Method.OwnershipHint, body, TIMEOUT_MS, () => {});
    }
  }

  #learn({ slots, shard, epoch }: OwnershipHint): true {
    this.#options.maps.hintOwner(slots, shard, epoch);
    this.#options.wake();
    return true;
  }
}
