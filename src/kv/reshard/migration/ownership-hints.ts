/**
 * Tells all nodes about a completed cutover, so that requests waiting for the slots can proceed before the controller
 * publishes the next map. Delivery is best effort.
 */

import type { ShardMapCache } from '../../cluster/map/shard-map-cache.ts';
import { type OwnershipHint, shardMethods } from '../../cluster/replica/shard-methods.ts';
import type { Rpc } from '../../cluster/rpc/rpc.ts';

const TIMEOUT_MS = 1_000;

interface OwnershipHintsOptions {
  readonly rpc: Rpc;
  readonly maps: ShardMapCache;
  /** Wakes requests that are waiting for a slot. */
  readonly onSlotsChanged: () => void;
}

export class OwnershipHints {
  readonly #options: OwnershipHintsOptions;

  constructor(options: OwnershipHintsOptions) {
    this.#options = options;
    options.rpc.serve(shardMethods.ownershipHint, (hint) => this.#apply(hint));
  }

  broadcast(hint: OwnershipHint): void {
    const { rpc, maps } = this.#options;
    this.#apply(hint);
    for (const { id } of maps.map?.nodes ?? []) {
      if (id !== rpc.self) void rpc.request(id, shardMethods.ownershipHint, hint, TIMEOUT_MS);
    }
  }

  #apply({ slots, shard, epoch }: OwnershipHint): true {
    this.#options.maps.hintOwner(slots, shard, epoch);
    this.#options.onSlotsChanged();
    return true;
  }
}
