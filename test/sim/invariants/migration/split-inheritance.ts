/**
 * Checks that every replica of a split's new shard begins with the same state: it imports the slots, has the records
 * and counters that the source had at `begin_export`, and nothing else of it. Also checks that no request waits for a
 * fork: the slots freeze only after the new shard has committed an entry.
 */
import { kvMachineOf } from '../../../../src/kv/cluster/replica/state-access.ts';
import type { KvCommand, KvResult, KvStateMachine } from '../../../../src/kv/storage/store/index.ts';
import { ALL_SLOTS, type BeginExportCommand, SlotState } from '../../../../src/shardctrl/index.ts';
import { type ClusterState, groupName, hasUsableState, type Invariant } from '../invariant.ts';
import type { CommandInvariant, SourceAtFork } from './command-checker.ts';

interface Split extends BeginExportCommand, SourceAtFork {
  hasCommitted: boolean;
  /** Of the first replica that started. */
  stateHash?: string;
}

export class SplitInheritance implements Invariant, CommandInvariant {
  readonly name = 'split inheritance';
  /** By new shard. */
  readonly #splits = new Map<number, Split>();

  forked(child: number, command: BeginExportCommand, source: SourceAtFork): string | null {
    if (this.#splits.has(child)) return `${this.name}: ${groupName(child)} was forked twice`;
    this.#splits.set(child, { ...command, ...source, hasCommitted: false });
    return null;
  }

  applied(command: KvCommand, result: KvResult, group: number): string | null {
    const own = this.#splits.get(group);
    if (own !== undefined) own.hasCommitted = true;
    // A source that aborts without the driver also freezes, in a round that is never installed.
    if (command.kind !== 'freeze' || result.kind !== 'frozen' || command.round >= LAST_ROUND) return null;
    const isEarly = [...this.#splits.values()].some(({ move, hasCommitted }) => move === command.move && !hasCommitted);
    return isEarly ? `${this.name}: move ${command.move} froze its slots before the new shard was running` : null;
  }

  check({ changed }: ClusterState): string | null {
    for (const { node, group, replica } of changed) {
      const split = this.#splits.get(group);
      if (split === undefined || replica.applied === 0 || replica.applied > split.index) continue;
      const difference = hasUsableState(replica) ? compare(kvMachineOf(replica), split) : null;
      if (difference !== null) return `${groupName(group)} began on ${node} with ${difference}`;
    }
    return null;
  }
}

const LAST_ROUND = 1_000_000;

function compare(machine: KvStateMachine, split: Split): string | null {
  split.stateHash ??= machine.stateHash();
  const pairs = {
    'served slots': [machine.servedSlots(), []],
    'importing slots': [machine.slotsInState(SlotState.Importing), split.slots],
    digest: [machine.slotTotals(ALL_SLOTS).digest, split.digest],
    revision: [machine.revision, split.revision],
    clock: [machine.clockMs, split.clockMs],
    handoffs: [machine.handoffs.size, 0],
    'transaction bytes': [machine.txns.bytes, 0],
    'dirty keys': [machine.changesAfter(ALL_SLOTS, 0), 0],
    'state hash': [machine.stateHash(), split.stateHash],
  };
  for (const [name, [found, expected]] of Object.entries(pairs)) {
    if (`${found}` !== `${expected}`) return `${name} ${found} instead of ${expected}`;
  }
  return null;
}
