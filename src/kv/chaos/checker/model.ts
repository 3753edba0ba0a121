/**
 * The sequential specification that a history is checked against. A model describes one key, since a history is
 * linearizable if each key's history is (Herlihy and Wing 1990).
 */
import type { Operation } from './history.ts';

export type Step<State> = { readonly ok: true; readonly state: State } | { readonly ok: false };

export const INVALID_STEP: { readonly ok: false } = { ok: false };

/** An operation to linearize, with hints that prune the search without changing its result. */
export interface Task {
  /** May be omitted if open. `step` must depend only on its kind, value, condition and outcome. */
  readonly op: Operation;
  /** Every linearization has the ranked tasks in rank order. Null for open operations. */
  readonly rank: number | null;
  /** The `marker(state)` this task requires. The marker must never recur once replaced. */
  readonly needs: string | null;
}

export type Prepared<State> =
  | { readonly ok: true; readonly init: State; readonly tasks: readonly Task[] }
  /** A contradiction found without searching. */
  | { readonly ok: false; readonly reason: string; readonly operations: readonly Operation[] };

export interface Model<State> {
  readonly name: string;
  init(): State;
  /** Returns the next state if `op` can have its outcome in `state`. An unknown outcome counts as applied. */
  step(state: State, op: Operation): Step<State>;
  /** Identifies a state, ignoring its `cost`. */
  fingerprint(state: State): string;
  /** Among states with equal fingerprints, a cheaper one permits every continuation of a costlier one. */
  cost?(state: State): number;
  /** Returns the highest rank that can no longer be placed in this or any later state. */
  reached?(state: State): number;
  describe(state: State): string;
  /** Returns the value by which reads identify the state; see `Task.needs`. */
  marker?(state: State): string | null;
  /** Preprocesses one key's non-failed operations: merges retries, completes observed writes and assigns hints. */
  prepare?(operations: readonly Operation[]): Prepared<State>;
}

/** Wraps operations as tasks without hints. */
export function plainTasks(operations: readonly Operation[]): readonly Task[] {
  return operations.map((op) => ({ op, rank: null, needs: null }));
}
