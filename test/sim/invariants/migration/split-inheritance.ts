/**
 * Checks that every replica of a split's new shard begins with the same state: the slots, records and counters that the
 * source had at the split, and nothing else of it.
 */
import { kvMachineOf } from '../../../../src/kv/cluster/replica/state-access.js';
import type { KvCommand, KvResult, KvStateMachine, SplitCommand } from '../../../../src/kv/storage/store/index.js';
import { ALL_SLOTS, type FreezeReceipt } from '../../../../src/shardctrl/index.js';
import { type ClusterState, groupName, hasUsableState, type Invariant } from '../invariant.js';
import type { CommandInvariant } from './command-checker.js';

interface Split extends SplitCommand, FreezeReceipt {
  /** Of the first replica that started. */
  stateHash?: string;
}

export class SplitInheritance implements Invariant, CommandInvariant {
  readonly name = 'split inheritance';
  /** By new shard. */
  readonly #splits = new Map<number, Split>();

  applied(command: KvCommand, result: KvResult): string | null {
    if (command.kind !== 'split' || result.kind !== 'frozen') return null;
    const split = this.#splits.get(command.to) ?? { ...command, ...result.receipt };
    this.#splits.set(command.to, split);
    return split.move === command.move ? null : `${this.name}: ${groupName(command.to)} was split off twice`;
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

function compare(machine: KvStateMachine, split: Split): string | null {
  split.stateHash ??= machine.stateHash();
  const pairs = {
    slots: [machine.servedSlots(), split.slots],
    digest: [machine.slotTotals(ALL_SLOTS).digest, split.digest],
    revision: [machine.revision, split.revision],
    clock: [machine.clockMs, split.clockMs],
    handoff: [machine.handoffs.get(split.from), split.index],
    'transaction bytes': [machine.txns.bytes, 0],
    'pending splits': [machine.pendingSplits().length, 0],
    'state hash': [machine.stateHash(), split.stateHash],
  };
  for (const [name, [found, expected]] of Object.entries(pairs)) {
    if (`${found}` !== `${expected}`) return `${name} ${found} instead of ${expected}`;
  }
  return null;
}
