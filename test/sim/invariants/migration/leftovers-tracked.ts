/** Checks that a reopened state machine still tracks the records left by an aborted import, so that they get purged. */
import { KvStateMachine } from '../../../../src/kv/storage/store/index.js';
import { ALL_SLOTS, containsSlot, SlotState } from '../../../../src/shardctrl/index.js';
import { type ClusterState, groupName, type Invariant } from '../invariant.js';

export class LeftoversTracked implements Invariant {
  readonly name = 'leftovers are tracked';
  readonly #seen = new WeakSet<object>();

  check({ changed }: ClusterState): string | null {
    for (const { node, group, replica } of changed) {
      const { machine } = replica;
      if (!(machine instanceof KvStateMachine) || this.#seen.has(machine)) continue;
      this.#seen.add(machine);
      const known = machine.slotsWithLeftovers();
      const lost = machine
        .slotStats(ALL_SLOTS)
        .find(({ slot }) => machine.stateOf(slot) === SlotState.None && !containsSlot(known, slot));
      if (lost !== undefined)
        return `${groupName(group)} on ${node} has records of slot ${lost.slot}, and would never purge them`;
    }
    return null;
  }
}
