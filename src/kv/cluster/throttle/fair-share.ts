/**
 * Guarantees each kind of work a share of the time, whatever rate the controller allows: one step, then a rest in
 * proportion to how long the step took. A step takes longer if any event loop, disk or link that it needs is busy, so
 * the guarantee is small on a loaded machine and large on a fast one.
 */
import type { Clock } from '../../../raft/index.ts';
import { DEFAULT_LATENCY_MS } from '../../api/limits/cluster-limits.ts';
import type { WorkKind } from './work.ts';

/** The share of the clients, in the unit of the kinds' shares. */
const CLIENT_SHARE = 4;
/** A job can end without notice, so the next step of its kind begins if its last one has not ended by this time. */
const STEP_TIMEOUT_MS = 1_000;
/** A job that was interrupted reports a long step. The rest after it must not suspend the guarantee for long. */
const MAX_STEP_MS = 10_000;

/**
 * The fair share would by itself exceed a target far below the default, so it is reduced by this factor. The square
 * fits the rates that such targets allow.
 * @param targetMs see `RateController`
 */
export const targetFactor = (targetMs: number | null): number => Math.min(1, (targetMs ?? 0) / DEFAULT_LATENCY_MS) ** 2;

interface Step {
  readonly endedMs: number;
  /** The length of the rest at the full share. */
  readonly restMs: number;
}

export class FairShare {
  readonly #clock: Pick<Clock, 'monotonicMs'>;
  readonly #lastSteps = new Map<WorkKind, Step>();

  constructor(clock: Pick<Clock, 'monotonicMs'>) {
    this.#clock = clock;
  }

  /** The monotonic time from which the kind is entitled to its next step. */
  turnMs(kind: WorkKind, targetMs: number | null): number {
    if (targetMs === null) return Number.POSITIVE_INFINITY;
    const last = this.#lastSteps.get(kind);
    return last === undefined ? Number.NEGATIVE_INFINITY : last.endedMs + last.restMs / targetFactor(targetMs);
  }

  /** Returns a function to call when the step has ended. */
  beginStep(kind: WorkKind, share: number): () => void {
    const startedMs = this.#clock.monotonicMs();
    this.#lastSteps.set(kind, { endedMs: startedMs + STEP_TIMEOUT_MS, restMs: 0 });
    return () => {
      const endedMs = this.#clock.monotonicMs();
      const stepMs = Math.min(Math.max(1, endedMs - startedMs), MAX_STEP_MS);
      this.#lastSteps.set(kind, { endedMs, restMs: (stepMs * CLIENT_SHARE) / share });
    };
  }
}
