/**
 * Reference checker that tries every order consistent with real time, without caching or pruning. As in the store, the
 * first applied attempt of an idempotent write determines the response to all its retries.
 */
import type { Operation, Outcome } from '../../src/kv/chaos/checker/history.ts';
import { mergeOutcomes, sameRequest } from '../../src/kv/chaos/checker/idempotent-retries.ts';
import { INVALID_STEP, type Model, type Step } from '../../src/kv/chaos/checker/model.ts';

/** Checks the history of one key in factorial time. */
export function isLinearizable<State>(model: Model<State>, history: readonly Operation[]): boolean {
  const operations = history.filter(({ outcome }) => outcome.kind !== 'failed');
  return new BruteForce(model, operations).extends(model.init(), operations, []);
}

class BruteForce<State> {
  readonly #model: Model<State>;
  readonly #operations: readonly Operation[];

  constructor(model: Model<State>, operations: readonly Operation[]) {
    this.#model = model;
    this.#operations = operations;
  }

  /** Returns whether `pending` can be linearized from `state`, the result of `done`. */
  extends(state: State, pending: readonly Operation[], done: readonly Operation[]): boolean {
    if (pending.every(({ return: end }) => end === null)) return true;
    return pending.some((next) => {
      if (pending.some(({ return: end }) => end !== null && end < next.call)) return false;
      const step = this.#step(state, next, done);
      if (!step.ok) return false;
      return this.extends(
        step.state,
        pending.filter((other) => other !== next),
        [...done, next],
      );
    });
  }

  #step(state: State, op: Operation, done: readonly Operation[]): Step<State> {
    if (op.idempotencyKey === null) return this.#model.step(state, op);
    const first = done.find((other) => other.idempotencyKey === op.idempotencyKey && this.#suppresses(other, op));
    if (first !== undefined && !sameRequest(first, op))
      return op.outcome.kind === 'unknown' ? { ok: true, state } : INVALID_STEP;
    // An unanswered attempt has the outcome reported to the other attempts.
    const answers = this.#operations.filter(
      (other) =>
        other.idempotencyKey === op.idempotencyKey && sameRequest(op, other) && other.outcome.kind !== 'unknown',
    );
    const outcome = answers.reduce<Outcome | null>(
      (known, other) => (known === null ? null : mergeOutcomes(known, other.outcome)),
      answers[0]?.outcome ?? op.outcome,
    );
    if (outcome === null) return INVALID_STEP;
    return first === undefined ? this.#model.step(state, { ...op, outcome }) : { ok: true, state };
  }

  /** Returns whether `first` suppresses `op`. Different requests are treated as independent if none was answered. */
  #suppresses(first: Operation, op: Operation): boolean {
    const answered = this.#operations.some(
      (other) => other.idempotencyKey === op.idempotencyKey && other.outcome.kind !== 'unknown',
    );
    return answered || sameRequest(first, op);
  }
}
