/** Counts and times every HTTP response. The metrics and the statistics API both read these numbers. */
import { DurationHistogram } from '../../../raft/index.ts';
import { ERRORS } from '../../api/errors.ts';
import type { ApiMetrics, ApiOperation } from '../../api/telemetry/request-observers.ts';

const STATUSES = [200, 201, 202, 204, 304, ...Object.values(ERRORS).map(({ status }) => status)].sort();

interface OperationCounters {
  /** Responses by status. */
  readonly responses: Map<number, number>;
  readonly durations: DurationHistogram;
}

export class RequestCounters implements ApiMetrics {
  readonly #operations = new Map<ApiOperation, OperationCounters>();
  readonly #onRequest: ((operation: ApiOperation, durationMs: number) => void) | undefined;

  constructor(onRequest?: (operation: ApiOperation, durationMs: number) => void) {
    this.#onRequest = onRequest;
  }

  get operations(): ReadonlyMap<ApiOperation, OperationCounters> {
    return this.#operations;
  }

  /** Starts the operation's counters at zero, or `rate()` in Prometheus would miss the first errors. */
  declare(operation: ApiOperation): OperationCounters {
    const counters = { responses: new Map(STATUSES.map((status) => [status, 0])), durations: new DurationHistogram() };
    this.#operations.set(operation, counters);
    return counters;
  }

  recordRequest(operation: ApiOperation, status: number, durationMs: number): void {
    const { responses, durations } = this.#operations.get(operation) ?? this.declare(operation);
    responses.set(status, (responses.get(status) ?? 0) + 1);
    durations.record(durationMs);
    this.#onRequest?.(operation, durationMs);
  }
}
