/**
 * Slots that have arrived at another shard: the leader of the one that gave them tells all nodes at once, so that requests
 * which wait for these slots need not wait for the next map, too. Told once, and no answer is waited for: the map will say it anyway.
 */

import type { ShardMapCache } from '../cluster/shard-map-cache.js';
import { type OwnershipHint, shardMethods } from '../replica/shard-methods.js';
import type { Rpc } from '../rpc/rpc.js';

const TIMEOUT_MS = 1_000;

export interface OwnershipHintsOptions {
  readonly rpc: Rpc;
  readonly maps: ShardMapCache;
  /** What waits for slots may go on. */
  readonly onSlotsChanged: () => void;
}

export class OwnershipHints {
  readonly #options: OwnershipHintsOptions;

  constructor(options: OwnershipHintsOptions) {
    this.#options = options;
    const { rpc } = options;
    rpc.serve(shardMethods.ownershipHint, (hint) => this.#apply(hint));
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
