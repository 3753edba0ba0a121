/** Checks that at most one shard serves a slot at any time, judging each shard by its most advanced replica. */
import type { KvStateMachine } from '../../../../src/kv/storage/store/index.ts';
import type { SlotRanges } from '../../../../src/shardctrl/index.ts';
import { type ClusterState, groupName, hasUsableState, type Invariant } from '../invariant.ts';

interface ServedSlots {
  applied: number;
  slots: SlotRanges;
}

export class OneOwner implements Invariant {
  readonly name = 'one owner per slot';
  readonly #furthest = new Map<number, ServedSlots>();

  check(state: ClusterState): string | null {
    let moved = false;
    for (const { group, replica } of state.changed) {
      if (group === 0 || !hasUsableState(replica)) continue;
      const applied = replica.applied;
      const known = this.#furthest.get(group);
      if (known !== undefined && known.applied >= applied) continue;
      const slots = (replica.machine as KvStateMachine).servedSlots();
      if (known === undefined) this.#furthest.set(group, { applied, slots });
      else known.applied = applied;
      if (known !== undefined && same(known.slots, slots)) continue;
      if (known !== undefined) known.slots = slots;
      moved = true;
    }
    return moved ? this.#overlap() : null;
  }

  #overlap(): string | null {
    const served = [...this.#furthest].flatMap(([group, { slots }]) =>
      slots.map(([first, last]) => ({ group, first, last })),
    );
    served.sort((a, b) => a.first - b.first);
    for (let i = 1; i < served.length; i++) {
      const [left, right] = [served[i - 1]!, served[i]!];
      if (right.first <= left.last)
        return `slot ${right.first} is served by ${groupName(left.group)} and by ${groupName(right.group)}`;
    }
    return null;
  }
}

function same(a: SlotRanges, b: SlotRanges): boolean {
  return a.length === b.length && a.every(([first, last], i) => b[i]![0] === first && b[i]![1] === last);
}
