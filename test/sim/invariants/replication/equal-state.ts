/**
 * Checks that replicas at the same applied index have the same state. The state hash covers only rows, so the
 * controller's in-memory state is compared as well.
 */
import type { Replica } from '../../../../src/raft/index.ts';
import type { ControllerStateMachine } from '../../../../src/shardctrl/index.ts';
import { type ClusterState, groupName, hasUsableState, type Invariant } from '../invariant.ts';

/** Number of recent indexes retained per group. Replicas further apart are not compared. */
const KEPT = 4_000;

/** Serialized parts of the state, by name. */
type State = Readonly<Record<string, string>>;

export class EqualState implements Invariant {
  readonly name = 'equal state at equal applied index';
  readonly #states = new Map<number, Map<number, { state: State; node: string }>>();

  check({ changed }: ClusterState): string | null {
    for (const { node, group, replica } of changed) {
      if (!hasUsableState(replica)) continue;
      const states = this.#states.get(group) ?? new Map<number, { state: State; node: string }>();
      this.#states.set(group, states);
      const state = stateOf(group, replica);
      const known = states.get(replica.applied);
      if (known === undefined) {
        states.set(replica.applied, { state, node });
        if (states.size > KEPT) states.delete(states.keys().next().value!);
        continue;
      }
      const mismatch = Object.keys(state).find((name) => state[name] !== known.state[name]);
      if (mismatch !== undefined)
        return (
          `${groupName(group)} at index ${replica.applied}: ` +
          `${node} has ${mismatch} ${state[mismatch]}, ${known.node} had ${known.state[mismatch]}`
        );
    }
    return null;
  }
}

function stateOf(group: number, { machine }: Replica): State {
  const state = machine.stateHash();
  return group === 0 ? { state, ...inMemoryStateOf(machine as ControllerStateMachine) } : { state };
}

function inMemoryStateOf(machine: ControllerStateMachine): State {
  const parts = {
    settings: machine.settings(),
    map: machine.map(),
    plan: machine.latestPlan(),
    batches: machine.batches(),
    changes: machine.changes().sort((a, b) => a.id - b.id),
    retired: machine.retired(),
  };
  return Object.fromEntries(Object.entries(parts).map(([name, part]) => [name, JSON.stringify(part)]));
}
