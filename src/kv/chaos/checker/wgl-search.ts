/**
 * Searches for a linearization of one key's operations: Wing and Gong 1993, with the cache of Lowe 2017, as in
 * Porcupine. The pruning rules and their reasons are in docs/design/checker.md.
 */
import type { Operation } from './history.ts';
import type { Model, Task } from './model.ts';
import { PendingSet } from './pending-set.ts';
import { VisitedConfigurations } from './visited-configurations.ts';

export interface Blocked {
  readonly operation: Operation;
  /**
   * `state`: invalid in the current state. `order`: `other` has a lower rank. `seen`: it would overwrite a value that
   * `other` must read. `later`: valid, but every continuation fails.
   */
  readonly because: 'state' | 'order' | 'seen' | 'later';
  readonly other: Operation | null;
}

/** The longest valid order found, and why it cannot be extended. */
export interface PartialOrder {
  readonly order: readonly Operation[];
  /** Description of the resulting state. */
  readonly state: string;
  /** The operations that real-time order allows next. */
  readonly blocked: readonly Blocked[];
}

export type SearchResult =
  | { readonly kind: 'linearizable'; readonly order: readonly Operation[]; readonly steps: number }
  | { readonly kind: 'violation'; readonly longest: PartialOrder; readonly steps: number }
  | { readonly kind: 'too_large'; readonly steps: number };

/** Places the completed task at index `definite`, or the next open task of `group`. The other index is -1. */
interface Move<State> {
  readonly definite: number;
  readonly group: number;
  readonly task: Task;
  readonly state: State;
}

interface Frame<State> {
  readonly state: State;
  readonly moves: readonly Move<State>[];
  next: number;
  /** The move being explored. */
  made: Move<State> | null;
}

/** Returns a key that is equal for interchangeable tasks. */
const signatureOf = ({ op, rank, needs }: Task): string =>
  // The reason for an unknown outcome is irrelevant.
  JSON.stringify([op.kind, op.value, op.condition, op.outcome.kind === 'unknown' ? null : op.outcome, rank, needs]);

export class WglSearch<State> {
  readonly #model: Model<State>;
  readonly #maxSteps: number;
  readonly #definite: readonly Task[];
  readonly #signatures: readonly number[];
  /** Groups of interchangeable open tasks, each in call order. */
  readonly #groups: readonly (readonly Task[])[];
  readonly #used: number[];
  readonly #pending: PendingSet;
  readonly #visited = new VisitedConfigurations();
  /** All ranks, ascending. `#ranked` indexes the next one to place. */
  readonly #ranks: readonly number[];
  #ranked = 0;
  /** Number of pending tasks that need each marker. */
  readonly #needed = new Map<string, number>();
  readonly #stack: Frame<State>[] = [];
  #longest: PartialOrder | null = null;
  #minPending = Number.POSITIVE_INFINITY;
  #steps = 0;

  constructor(model: Model<State>, tasks: readonly Task[], maxSteps: number) {
    this.#model = model;
    this.#maxSteps = maxSteps;
    const byCall = [...tasks].sort((a, b) => a.op.call - b.op.call || a.op.id - b.op.id);
    this.#definite = byCall.filter(({ op }) => op.return !== null);
    const names = new Map<string, number>();
    this.#signatures = this.#definite.map((task) => {
      const signature = signatureOf(task);
      const known = names.get(signature) ?? names.size;
      names.set(signature, known);
      return known;
    });
    const unfinished = byCall.filter(({ op }) => op.return === null);
    this.#groups = [...Map.groupBy(unfinished, (task) => signatureOf(task)).values()];
    this.#used = this.#groups.map(() => 0);
    this.#pending = new PendingSet(this.#definite);
    this.#ranks = this.#definite.flatMap(({ rank }) => (rank === null ? [] : [rank])).sort((a, b) => a - b);
    for (const { needs } of this.#definite) this.#countNeed(needs, 1);
  }

  run(init: State): SearchResult {
    this.#push(init);
    for (;;) {
      if (this.#pending.size === 0) return { kind: 'linearizable', order: this.#order(), steps: this.#steps };
      if (this.#steps > this.#maxSteps) return { kind: 'too_large', steps: this.#steps };
      const frame = this.#stack.at(-1)!;
      const move = frame.moves[frame.next++];
      if (move !== undefined) {
        if (this.#make(frame, move)) this.#push(move.state);
        continue;
      }
      this.#recordDeadEnd(frame);
      this.#stack.pop();
      const parent = this.#stack.at(-1);
      if (parent === undefined) return { kind: 'violation', longest: this.#longest!, steps: this.#steps };
      this.#undo(parent.made!);
      parent.made = null;
    }
  }

  #push(state: State): void {
    this.#stack.push({ state, moves: this.#pending.size === 0 ? [] : this.#moves(state), next: 0, made: null });
  }

  /** Makes the move. Returns false if it leads to a visited configuration. */
  #make(frame: Frame<State>, move: Move<State>): boolean {
    this.#place(move);
    // Forced moves are not cached, since the preceding configuration covers them.
    if (
      frame.moves.length > 1 &&
      !this.#visited.add(
        this.#pending.fingerprint(),
        this.#model.fingerprint(move.state),
        this.#costOf(move.state),
        this.#used,
      )
    ) {
      this.#undo(move);
      return false;
    }
    frame.made = move;
    return true;
  }

  #place(move: Move<State>): void {
    if (move.definite < 0) {
      this.#used[move.group]! += 1;
      return;
    }
    this.#pending.remove(move.definite);
    if (move.task.rank !== null) this.#ranked++;
    this.#countNeed(move.task.needs, -1);
  }

  #undo(move: Move<State>): void {
    if (move.definite < 0) {
      this.#used[move.group]! -= 1;
      return;
    }
    this.#pending.restore(move.definite);
    if (move.task.rank !== null) this.#ranked--;
    this.#countNeed(move.task.needs, 1);
  }

  #countNeed(marker: string | null, by: number): void {
    if (marker !== null) this.#needed.set(marker, (this.#needed.get(marker) ?? 0) + by);
  }

  /** Lists the valid moves. A move that leaves the state unchanged is always safe and is returned alone. */
  #moves(state: State): Move<State>[] {
    const fingerprint = this.#model.fingerprint(state);
    const cost = this.#costOf(state);
    const unchanged = (next: State): boolean =>
      this.#model.fingerprint(next) === fingerprint && this.#costOf(next) >= cost;
    const moves: Move<State>[] = [];
    /** The earliest-returning candidate for each signature. */
    const first = new Map<number, number>();
    for (const index of this.#pending.candidates()) {
      const known = first.get(this.#signatures[index]!);
      if (known === undefined || this.#definite[index]!.op.return! < this.#definite[known]!.op.return!) {
        first.set(this.#signatures[index]!, index);
      }
    }
    for (const index of first.values()) {
      const task = this.#definite[index]!;
      const next = this.#try(state, task);
      if (next === null) continue;
      const move: Move<State> = { definite: index, group: -1, task, state: next.state };
      if (this.#model.fingerprint(next.state) === fingerprint && this.#costOf(next.state) === cost) return [move];
      moves.push(move);
    }
    for (const [group, tasks] of this.#groups.entries()) {
      const task = tasks[this.#used[group]!];
      if (task === undefined || task.op.call > this.#pending.firstReturn) continue;
      const next = this.#try(state, task);
      if (next === null || unchanged(next.state)) continue;
      moves.push({ definite: -1, group, task, state: next.state });
    }
    return moves;
  }

  #try(state: State, task: Task): { readonly state: State } | null {
    if (this.#outOfRank(task)) return null;
    this.#steps++;
    const step = this.#model.step(state, task.op);
    return step.ok && !this.#losesNeededToken(state, step.state, task) && this.#skippedRank(step.state, task) < 0
      ? step
      : null;
  }

  #costOf(state: State): number {
    return this.#model.cost?.(state) ?? 0;
  }

  /** Returns a pending rank that this step makes unreachable, or -1. */
  #skippedRank(to: State, task: Task): number {
    const next = this.#ranks[this.#ranked + (task.rank === null ? 0 : 1)];
    return next !== undefined && this.#model.reached !== undefined && next <= this.#model.reached(to) ? next : -1;
  }

  #outOfRank(task: Task): boolean {
    return task.rank !== null && task.rank !== this.#ranks[this.#ranked];
  }

  /** Returns whether the step replaces a marker that another pending task needs. */
  #losesNeededToken(from: State, to: State, task: Task): boolean {
    const before = this.#model.marker?.(from) ?? null;
    if (before === null || before === this.#model.marker!(to)) return false;
    return (this.#needed.get(before) ?? 0) > (task.needs === before ? 1 : 0);
  }

  #order(): Operation[] {
    return this.#stack.flatMap(({ made }) => (made === null ? [] : [made.task.op]));
  }

  #recordDeadEnd(frame: Frame<State>): void {
    if (this.#pending.size >= this.#minPending) return;
    this.#minPending = this.#pending.size;
    const blocked = this.#pending
      .candidates()
      .map((index) => this.#explainBlocked(frame.state, this.#definite[index]!));
    this.#longest = { order: this.#order(), state: this.#model.describe(frame.state), blocked };
  }

  #explainBlocked(state: State, task: Task): Blocked {
    const operation = task.op;
    const pending = (wanted: (other: Task) => boolean): Operation =>
      this.#definite.find((other, index) => this.#pending.has(index) && wanted(other))!.op;
    if (this.#outOfRank(task)) {
      const rank = this.#ranks[this.#ranked];
      return { operation, because: 'order', other: pending((other) => other.rank === rank) };
    }
    const step = this.#model.step(state, operation);
    if (!step.ok) return { operation, because: 'state', other: null };
    if (this.#losesNeededToken(state, step.state, task)) {
      const marker = this.#model.marker!(state);
      return { operation, because: 'seen', other: pending((other) => other !== task && other.needs === marker) };
    }
    const passed = this.#skippedRank(step.state, task);
    if (passed < 0) return { operation, because: 'later', other: null };
    return { operation, because: 'order', other: pending((other) => other !== task && other.rank === passed) };
  }
}
