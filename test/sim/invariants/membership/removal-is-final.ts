/** Checks that an incarnation that has left the map never returns to it, nor does an id that was removed permanently. */
import type { ShardMap } from '../../../../src/shardctrl/index.ts';
import type { Invariant } from '../invariant.ts';

export class RemovalIsFinal implements Invariant {
  readonly name = 'a removal is final';
  readonly #newestMap: () => ShardMap | null;
  readonly #incarnations = new Set<string>();
  #last: ShardMap | null = null;

  constructor(newestMap: () => ShardMap | null) {
    this.#newestMap = newestMap;
  }

  check(): string | null {
    const [last, map] = [this.#last, this.#newestMap()];
    if (map === null || map.epoch <= (last?.epoch ?? 0)) return null;
    this.#last = map;
    for (const { id, incarnation } of map.nodes) {
      if (last?.nodes.some((node) => node.incarnation === incarnation)) continue;
      if (this.#incarnations.has(incarnation)) return `${id} has returned as its old incarnation ${incarnation}`;
      if (last?.gone.includes(id) && !last.reusable?.some((node) => node.id === id))
        return `${id} has returned after its permanent removal`;
      this.#incarnations.add(incarnation);
    }
    return null;
  }
}
