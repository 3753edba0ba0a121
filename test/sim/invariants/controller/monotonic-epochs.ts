/** Checks that no process goes back to an older shard map. */
export interface Maps {
  readonly epoch: number;
  /** Returns an unsubscribe function. */
  onChange(listener: () => void): () => void;
}

export interface MapHolder {
  readonly id: string;
  readonly node: { readonly maps: Maps } | null;
}

export class MonotonicEpochs {
  readonly #watched = new WeakSet<object>();
  /** Each holder's process at the previous check. */
  readonly #nodes: MapHolder['node'][] = [];
  #violation: string | null = null;

  /** Returns the violation, or null. */
  check(holders: readonly MapHolder[]): string | null {
    for (let i = 0; i < holders.length; i++) {
      const { id, node } = holders[i]!;
      if (node === this.#nodes[i]) continue;
      this.#nodes[i] = node;
      if (node === null || this.#watched.has(node.maps)) continue;
      this.#watched.add(node.maps);
      this.#watch(id, node.maps);
    }
    return this.#violation;
  }

  /** Subscribes instead of polling, because a second change could hide the first. */
  #watch(id: string, maps: Maps): void {
    let highest = maps.epoch;
    maps.onChange(() => {
      const { epoch } = maps;
      if (epoch < highest) this.#violation ??= `monotonic epochs: ${id} went back from epoch ${highest} to ${epoch}`;
      highest = Math.max(highest, epoch);
    });
  }
}
