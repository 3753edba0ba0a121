/** The trace and the log lines of one migration batch. A plan can run for hours, so each batch is its own trace. */
import type { EventSink } from '../../raft/index.ts';
import type { LeaderScope } from '../leader-scope.ts';
import type { SlotBatch } from '../model/plan.ts';
import { shardName } from '../model/shard-map.ts';
import { formatSlots } from '../model/slot-ranges.ts';
import type { DriverSpan } from '../state/driver-ports.ts';

export class BatchTrace {
  /** Logs a line that identifies the batch and its trace. */
  readonly event: EventSink;
  readonly #span: DriverSpan | undefined;

  constructor({ tracer, event }: LeaderScope, { plan, move, from, to, slots }: SlotBatch) {
    const batch = { plan, move, from: shardName(from), to: shardName(to), slots: formatSlots(slots) };
    const attributes = Object.entries(batch).map(([name, value]) => [`quorate.migration.${name}`, value]);
    const span = tracer?.start('migration batch', Object.fromEntries(attributes));
    this.#span = span;
    this.event = (level, text, fields) => event(level, text, { ...batch, ...fields, trace_id: span?.traceId });
  }

  /** Records `work`, which has just started, as a step of the batch. Returns `work`. */
  step<T>(name: string, work: Promise<T>): Promise<T> {
    this.#span?.child(`migration ${name}`).endWith(work);
    return work;
  }

  /** Ends the trace when `work` settles. Returns `work`. */
  endWith<T>(work: Promise<T>): Promise<T> {
    this.#span?.endWith(work);
    return work;
  }
}
